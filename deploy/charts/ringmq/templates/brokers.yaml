{{- $taken := list "namesrv" "proxy" }}
{{- if .Values.clusterFile }}
{{- $taken = append $taken "apply" }}
{{- end }}
{{- range $group := .Values.broker.groups }}
{{- if has $group.name $taken }}
{{- fail (printf "broker.groups: the name %s is already in use; fix: give each group a unique name" $group.name) }}
{{- end }}
{{- $taken = append $taken $group.name }}
{{- $values := mergeOverwrite (omit $.Values.broker "groups" | deepCopy) $group }}
{{- /* With brokerId=-1, the controllers may elect any replica as the first master. */}}
{{- $keys := dict
  "brokerClusterName" $.Values.clusterName
  "brokerName" $group.name
  "brokerId" -1
  "brokerRole" "SLAVE"
  "listenPort" 10911
  "haListenPort" 10912
  "storePathRootDir" "/var/lib/ringmq/store"
  "namesrvAddr" (include "ringmq.nameServers" (list $ 9876 false))
  "enableControllerMode" true
  "controllerAddr" (include "ringmq.nameServers" (list $ 9878 false))
  "authorizationEnabled" $.Values.auth.enabled
  "enableShutdownGracefully" true
  "shutdownWaitTimeSeconds" $values.shutdownWaitSeconds
}}
{{- if include "ringmq.restrictsMetrics" $ }}
{{- $_ := set $keys "metricsPasswordFile" "/etc/ringmq/metrics/password" }}
{{- end }}
{{- $ports := dict "broker" 10911 "vip" 10909 "ha" 10912 }}
{{- $containerPorts := deepCopy $ports }}
{{- if ($.Values.external).enabled }}
{{- $_ := set $keys "listeners" "external:10910" }}
{{- /* The external Services target the name "broker", which also reaches a pod that has no listener yet. */}}
{{- $containerPorts = merge (dict "broker" 10910 "internal" 10911) $containerPorts }}
{{- end }}
{{- include "ringmq.stateful" (dict
  "root" $ "role" "broker" "name" (printf "%s-%s" $.Release.Name $group.name) "values" $values "keys" $keys
  "ports" $ports "containerPorts" $containerPorts "graceSeconds" (add $values.shutdownWaitSeconds 50)
) }}
{{- end }}
