{{/*
A container's resources, as JSON. Helm merges the default memory limit into values that set only a request, and
Kubernetes rejects a request above the limit. The default therefore grows to twice such a request.
*/}}
{{- define "ringmq.resources" -}}
{{- $resources := deepCopy (. | default dict) }}
{{- if and $resources.requests $resources.limits (eq (toString $resources.limits.memory) "4Gi") }}
{{- $request := toString $resources.requests.memory }}
{{- $unit := regexFind "[A-Za-z]+$" $request }}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $bytes := mulf (trimSuffix $unit $request | float64) (get $units $unit | float64) }}
{{- if gt $bytes 4294967296.0 }}
{{- $_ := set $resources.limits "memory" (printf "%.0fMi" (divf $bytes 524288 | ceil)) }}
{{- end }}
{{- end }}
{{- toJson $resources }}
{{- end }}
