{{/* The external Service of the name servers or of one broker. "ports" is the list of its ports. */}}
{{- define "ringmq.externalService" }}
{{- $external := .root.Values.external }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ringmq.metadata" . | nindent 2 }}
  annotations: {{ toJson $external.annotations | replace "POD_NAME" .name }}
spec:
  type: {{ $external.type }}
  {{- with $external.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  # Routes decide which broker a client uses, and a stopping broker still forwards requests.
  publishNotReadyAddresses: {{ eq .role "broker" }}
  selector:
    {{- include "ringmq.selector" . | nindent 4 }}
    {{- if eq .role "broker" }}
    statefulset.kubernetes.io/pod-name: {{ .name }}
    {{- end }}
  ports:
    {{- range .ports }}
    - {{ eq $external.type "NodePort" | ternary (dict "nodePort" .port) dict | merge (deepCopy .) | toJson }}
    {{- end }}
{{- end }}

{{- if (.Values.external).enabled }}
{{- $external := .Values.external }}
{{- if not (or .Values.auth.enabled $external.allowUnauthenticated) }}
{{- fail "external.enabled=true would let anyone outside the cluster read and delete messages; fix: set auth.enabled=true, or external.allowUnauthenticated=true" }}
{{- end }}
{{- if and (eq $external.type "LoadBalancer") (not $external.host) }}
{{- fail "external.host is empty, and a broker cannot look up its load balancer; fix: set it to a name such as POD_NAME.mq.example.com" }}
{{- end }}
{{- $port := int $external.nameServerPort }}
{{- $services := list (dict
  "role" "namesrv" "name" (printf "%s-namesrv-external" .Release.Name)
  "ports" (list (dict "name" "namesrv" "port" $port "targetPort" 9877))
) }}
{{- $groups := list }}
{{- range $group := .Values.broker.groups }}
{{- $groups = append $groups (printf "%s-%s" $.Release.Name $group.name) }}
{{- $values := mergeOverwrite (omit $.Values.broker "groups" | deepCopy) $group }}
{{- /* A port that followed from the order of the groups would pass to another group when the list changes. */}}
{{- $first := required "broker.externalPort is missing; fix: set it to a port such as 30911" $values.externalPort }}
{{- range $pod := until (int $values.replicas) }}
{{- $port := add $first (mul 4 $pod) }}
{{- $services = append $services (dict
  "role" "broker" "name" (printf "%s-%d" (last $groups) $pod) "values" $values
  "ports" (list (dict "name" "broker" "port" $port "targetPort" "broker") (dict "name" "vip" "port" (sub $port 2) "targetPort" 10909))
) }}
{{- end }}
{{- end }}
{{- $owners := dict }}
{{- range $service := $services }}
{{- if has .name $groups }}
{{- fail (printf "%s is the name of a group's Service and of an external one; fix: rename the group" .name) }}
{{- end }}
{{- range .ports }}
{{- $port := toString .port }}
{{- with get $owners $port }}
{{- fail (printf "%s and %s both need the external port %s; fix: give each group its own externalPort, such as 30911 and 31011" . $service.name $port) }}
{{- end }}
{{- $_ := set $owners $port $service.name }}
{{- end }}
{{- include "ringmq.externalService" (set $service "root" $) }}
{{- end }}
{{- end }}
