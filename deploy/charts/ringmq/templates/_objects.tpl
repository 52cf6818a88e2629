{{/* The ConfigMap and the disruption budget of a part. */}}
{{- define "ringmq.common" }}
{{- /* Kubernetes appends 11 characters to a StatefulSet's name for a label of at most 63. */}}
{{- if or (gt (len .name) 52) (not (regexMatch "^[a-z][-a-z0-9]*$" .name)) }}
{{- fail (printf "%s is not a valid name; fix: shorten the release or group name to 52 characters in all, start with a letter, and use no dots" .name) }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ringmq.metadata" . | nindent 2 }}
data:
  {{- include "ringmq.config" . | nindent 2 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "ringmq.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "ringmq.selector" . | nindent 6 }}
{{- end }}

{{/* All objects of a part with persistent volumes. */}}
{{- define "ringmq.stateful" }}
{{- $live := lookup "apps/v1" "StatefulSet" .root.Release.Namespace .name }}
{{- if and $live (eq .role "namesrv") }}
{{- $members := dig "metadata" "annotations" "ringmq/replicas" "" $live }}
{{- if ne $members (toString (int .values.replicas)) }}
{{- fail (printf "nameServer.replicas=%d would change the controllers' membership; fix: keep it at %s" (int .values.replicas) $members) }}
{{- end }}
{{- end }}
{{- /* A parallel StatefulSet starts an update at its last pod, even if another one is down. */}}
{{- if and $live (not .root.Values.upgradeUnready) }}
{{- $ready := dig "status" "readyReplicas" 0 $live | int }}
{{- if lt $ready (int $live.spec.replicas) }}
{{- fail (printf "%s has %d of %d pods ready, so an update could stop a second replica; fix: wait, or set upgradeUnready=true" .name $ready (int $live.spec.replicas)) }}
{{- end }}
{{- end }}
{{- include "ringmq.common" . }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ringmq.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  # Pods need each other's names to become ready, and a stopping broker still forwards requests.
  publishNotReadyAddresses: true
  selector:
    {{- include "ringmq.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := .ports }}
    - {name: {{ $name }}, port: {{ $port }}}
    {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "ringmq.metadata" . | nindent 2 }}
  annotations:
    ringmq/replicas: {{ int .values.replicas | quote }}
spec:
  serviceName: {{ .name }}
  replicas: {{ int .values.replicas }}
  # In order, the first pod could wait forever for a later one that has the newest log or the deciding vote.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels:
      {{- include "ringmq.selector" . | nindent 6 }}
  template:
    {{- include "ringmq.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .values.storage.size }}}
{{- end }}
