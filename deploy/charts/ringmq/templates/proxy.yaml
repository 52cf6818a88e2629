{{- if .Values.proxy.replicas }}
{{- $keys := dict
  "namesrvAddr" (include "ringmq.nameServers" (list . 9876 false))
  "rocketMQClusterName" .Values.clusterName
  "proxyClusterName" .Values.clusterName
  "proxyMode" "cluster"
  "grpcServerPort" 8081
  "remotingListenPort" 8080
  "authorizationEnabled" .Values.auth.enabled
}}
{{- if .Values.tls.enabled }}
{{- $_ := set $keys "tlsTestModeEnable" false }}
{{- $_ := set $keys "tlsCertPath" "/etc/ringmq/tls/tls.crt" }}
{{- $_ := set $keys "tlsKeyPath" "/etc/ringmq/tls/tls.key" }}
{{- end }}
{{- $part := dict
  "root" . "role" "proxy" "name" (printf "%s-proxy" .Release.Name) "values" .Values.proxy "keys" $keys
  "ports" (dict "grpc" 8081 "remoting" 8080)
  "graceSeconds" (dig "grpcShutdownTimeSeconds" 30 .Values.proxy.config | add 15)
}}
{{- include "ringmq.common" $part }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ringmq.metadata" $part | nindent 2 }}
  annotations: {{ toJson .Values.proxy.service.annotations }}
spec:
  type: {{ .Values.proxy.service.type }}
  {{- if and .Values.proxy.service.externalTrafficPolicy (ne .Values.proxy.service.type "ClusterIP") }}
  externalTrafficPolicy: {{ .Values.proxy.service.externalTrafficPolicy }}
  {{- end }}
  selector:
    {{- include "ringmq.selector" $part | nindent 4 }}
  ports:
    {{- range $name, $port := $part.ports }}
    - {name: {{ $name }}, port: {{ $port }}}
    {{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "ringmq.metadata" $part | nindent 2 }}
spec:
  replicas: {{ int .Values.proxy.replicas }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels:
      {{- include "ringmq.selector" $part | nindent 6 }}
  template:
    {{- include "ringmq.pod" $part | nindent 4 }}
{{- end }}
