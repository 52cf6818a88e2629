{{- $keys := dict
  "listenPort" 9876
  "kvConfigPath" "/var/lib/ringmq/namesrv/kvConfig.json"
  "enableControllerInNamesrv" true
  "controllerDLegerGroup" "ringmq"
  "controllerDLegerPeers" (include "ringmq.nameServers" (list . 9878 true))
  "controllerStorePath" "/var/lib/ringmq/controller"
}}
{{- if (.Values.external).enabled }}
{{- $_ := set $keys "listeners" "external:9877" }}
{{- end }}
{{- include "ringmq.stateful" (dict
  "root" . "role" "namesrv" "name" (printf "%s-namesrv" .Release.Name) "values" .Values.nameServer "keys" $keys
  "ports" (dict "namesrv" 9876 "controller" 9878) "graceSeconds" 30
) }}
