{{/* The pod template of a part, which also has "graceSeconds", and a server's "ports" or a Job's "command". */}}
{{- define "ringmq.pod" -}}
{{- $values := .root.Values }}
{{- $scheme := $values.tls.enabled | ternary "HTTPS" "HTTP" -}}
metadata:
  labels:
    {{- include "ringmq.selector" . | nindent 4 }}
  annotations:
    checksum/config: {{ include "ringmq.config" . | sha256sum | quote }}
    {{- with .values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- with .values.serviceAccountName | default (include "ringmq.serviceAccount" .root) }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- if .command }}
  restartPolicy: Never
  {{- end }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: {{ .graceSeconds }}
  imagePullSecrets:
    {{- range $values.image.pullSecrets }}
    - name: {{ quote . }}
    {{- else }} []
    {{- end }}
  nodeSelector: {{ toJson .values.nodeSelector }}
  tolerations: {{ toJson .values.tolerations }}
  {{- if .ports }}
  affinity:
    podAntiAffinity:
      {{- $term := dict "topologyKey" $values.topologyKey "labelSelector" (dict "matchLabels" (include "ringmq.selector" . | fromYaml)) }}
      {{- /* A proxy's update starts the new pod first, which needs no spare node this way. */}}
      {{- if and (eq $values.antiAffinity "required") (ne .role "proxy") }}
      requiredDuringSchedulingIgnoredDuringExecution:
        - {{ toJson $term }}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm: {{ toJson $term }}
      {{- end }}
  {{- end }}
  securityContext:
    runAsNonRoot: true
    {{- /* `helm upgrade --reuse-values` from an older chart has no userId. */}}
    {{- $id := $values.userId | default 3000 }}
    {{- if ne (toString $id) "platform" }}
    runAsUser: {{ int $id }}
    runAsGroup: {{ int $id }}
    fsGroup: {{ int $id }}
    {{- end }}
    # Otherwise every start changes the owner of every file in the store.
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      {{- with .values.seccompProfile }}
      type: Localhost
      localhostProfile: {{ quote . }}
      {{- else }}
      type: RuntimeDefault
      {{- end }}
  containers:
    - name: {{ .role }}
      image: {{ printf "%s:%s" $values.image.repository ($values.image.tag | default .root.Chart.AppVersion) | quote }}
      imagePullPolicy: {{ $values.image.pullPolicy }}
      command: {{ .command | default (list "sh" "/etc/ringmq/config/start.sh" .role) | toJson }}
      env:
        - {name: RINGMQ_LOG_FILES, value: "false"}
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        {{- if eq .role "broker" }}
        - name: POD_DOMAIN
          value: {{ .name }}.{{ include "ringmq.domain" .root }}
        {{- end }}
        {{- if has .role (list "broker" "apply") }}
        - name: ADMIN_USER
          value: {{ quote $values.auth.adminUser }}
        - name: NAMESRV_ADDR
          value: {{ quote .keys.namesrvAddr }}
        {{- if and (eq .role "broker") ($values.external).enabled }}
        - name: EXTERNAL_PORT
          value: {{ int .values.externalPort | quote }}
        - name: EXTERNAL_HOST
          {{- with $values.external.host }}
          value: {{ quote . }}
          {{- else }}
          valueFrom: {fieldRef: {fieldPath: status.hostIP}}
          {{- end }}
        {{- end }}
        {{- end }}
        {{- range .values.env }}
        - {{ toJson . }}
        {{- end }}
      {{- with .values.envFrom }}
      envFrom: {{ toJson . }}
      {{- end }}
      {{- if .ports }}
      ports:
        - {name: http, containerPort: 5557}
        {{- range $name, $port := .containerPorts | default .ports }}
        - {name: {{ $name }}, containerPort: {{ $port }}}
        {{- end }}
      # /healthz succeeds during recovery and while a server waits for others, so neither causes a restart.
      startupProbe:
        httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 150
      livenessProbe:
        httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
        periodSeconds: 20
        timeoutSeconds: 15
        failureThreshold: 3
      readinessProbe:
        httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
        {{- if ne .role "proxy" }}
        # Readiness lets an update or a drain stop the next pod, so others must be able to reach this one by its name.
        initialDelaySeconds: {{ hasKey $values "readyDelaySeconds" | ternary $values.readyDelaySeconds 35 | int }}
        {{- end }}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 2
        # A name server is ready before its controller has caught up and the brokers have registered with it.
        successThreshold: {{ eq .role "namesrv" | ternary 5 1 }}
      {{- end }}
      {{- if eq .role "proxy" }}
      lifecycle:
        # The proxy closes its ports on SIGTERM, so the Service must stop sending connections first.
        preStop: {exec: {command: [sleep, "5"]}}
      {{- end }}
      resources: {{ include "ringmq.resources" .values.resources }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: config, mountPath: /etc/ringmq/config, readOnly: true}
        - {name: run, mountPath: /run/ringmq}
        {{- if has .role (list "namesrv" "broker") }}
        - {name: data, mountPath: /var/lib/ringmq}
        {{- end }}
        {{- if $values.auth.enabled }}
        - {name: auth, mountPath: /etc/ringmq/auth, readOnly: true}
        {{- end }}
        {{- if $values.tls.enabled }}
        - {name: tls, mountPath: /etc/ringmq/tls, readOnly: true}
        {{- end }}
        {{- if .keys.metricsPasswordFile }}
        - {name: metrics-password, mountPath: /etc/ringmq/metrics, readOnly: true}
        {{- end }}
        {{- range .values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    {{- range .values.extraVolumes }}
    {{- if has .name (list "config" "run" "data" "auth" "tls" "metrics-password") }}
    {{- fail (printf "%s: extraVolumes has the name %s, which the chart uses; fix: rename the volume" $.name .name) }}
    {{- end }}
    - {{ toJson . }}
    {{- end }}
    - name: config
      configMap: {name: {{ .name }}}
    - name: run
      emptyDir: {medium: Memory, sizeLimit: 1Mi}
    {{- if $values.auth.enabled }}
    - name: auth
      secret: {secretName: {{ include "ringmq.authSecret" .root | quote }}, defaultMode: 288}
    {{- end }}
    {{- if .keys.metricsPasswordFile }}
    - name: metrics-password
      secret: {secretName: {{ include "ringmq.metricsSecret" .root | quote }}, defaultMode: 288}
    {{- end }}
    {{- if $values.tls.enabled }}
    - name: tls
      secret: {secretName: {{ include "ringmq.tlsSecret" .root | quote }}, defaultMode: 288}
    {{- end }}
{{- end }}
