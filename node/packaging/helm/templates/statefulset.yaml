{{- include "flotilla.checkOptions" . -}}
{{- $name := include "flotilla.name" . -}}
{{- $selector := include "flotilla.selector" (list . "node") -}}
{{- $scheme := .Values.http.tls | ternary "HTTPS" "HTTP" -}}
{{- $labels := include "flotilla.option" (list . "labels") -}}
{{- $zoneLabel := regexMatch "(^|,) *zone *=" $labels | ternary "" .Values.zoneLabel -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "flotilla.metadata" (list . "node") | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # No node becomes ready without a majority, so the pods must not wait for each other to start.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      {{- $annotations := deepCopy (.Values.podAnnotations | default dict) }}
      {{- with .Values.redis.password }}
      {{- /* A node reads the password only at its start, so a new password must restart the pods. */}}
      {{- $_ := set $annotations "checksum/password" (print $name . | sha256sum | trunc 8) }}
      {{- end }}
      annotations: {{- toYaml $annotations | nindent 8 }}
    spec:
      {{- include "flotilla.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ add .Values.stopDelaySeconds 60 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- $selector | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- $selector | nindent 20 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- $selector | nindent 14 }}
      containers:
        - name: flotilla
          {{- include "flotilla.container" . | nindent 10 }}
          # A node rejects a label without a value, so the shell adds the zone only if the pod has one. It also moves the
          # ports to IPv6 if the pod has such an address. They cannot always use it, because a kernel may lack IPv6.
          command:
            - sh
            - -c
            - |
              [ -z "$POD_ZONE" ] || export FLOTILLA_LABELS="zone=$POD_ZONE,$FLOTILLA_LABELS"
              for word; do
                case "$POD_IP $word" in *:*" --listen-"*=0.0.0.0:*) word="${word%%=*}=[::]:${word##*:}" ;; esac
                shift
                set -- "$@" "$word"
              done
              exec flotilla "$@"
            - sh
          # No argument depends on `replicas`, so scaling restarts no pod.
          args:
            - start
            - --node-id=auto
            - --data-dir=/var/lib/flotilla/data
            - --advertise=$(POD_NAME).{{ include "flotilla.nodes" . }}:7400
            - --join={{ include "flotilla.nodes" . }}:7400
            - --listen-quic=0.0.0.0:7400
            - --listen-http=0.0.0.0:7401
            - --listen-resp={{ .Values.redis.plainText | ternary "0.0.0.0:6380" "none" }}
            - --listen-resp-tls={{ .Values.redis.tls | ternary "0.0.0.0:6381" "none" }}
            - --http-tls={{ .Values.http.tls }}
            - --certs-ca=/etc/flotilla/certs/ca.crt
            - --certs-cert=/etc/flotilla/certs/tls.crt
            - --certs-key=/etc/flotilla/certs/tls.key
            {{- if .Values.redis.serverSecret }}
            - --certs-server-cert=/etc/flotilla/server/tls.crt
            - --certs-server-key=/etc/flotilla/server/tls.key
            {{- end }}
            - --stop-delay={{ .Values.stopDelaySeconds }}s
            {{- range include "flotilla.options" (list "" .Values.options) | fromYamlArray }}
            {{- if not (hasPrefix "--labels=" .) }}
            - {{ quote . }}
            {{- end }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            {{- with $zoneLabel }}
            - name: POD_ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['{{ . }}']"}
            {{- end }}
            {{- with $labels }}
            - {name: FLOTILLA_LABELS, value: {{ quote . }}}
            {{- end }}
            {{- if include "flotilla.hasDefaultUser" . }}
            - name: FLOTILLA_RESP_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ include "flotilla.passwordSecret" . | quote }}, key: password}
            {{- end }}
            # These variables are for `kubectl exec POD -- flotilla status`. A node's certificate is always an admin.
            {{- include "flotilla.clientEnvironment" "127.0.0.1:7400" | nindent 12 }}
          ports:
            - {name: quic, containerPort: 7400, protocol: UDP}
            - {name: http, containerPort: 7401}
            {{- if .Values.redis.plainText }}
            - {name: redis, containerPort: 6380}
            {{- end }}
            {{- if .Values.redis.tls }}
            - {name: redis-tls, containerPort: 6381}
            {{- end }}
          # A start may take half an hour, because a restart would only begin to replay the log again.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # With `settled`, a rolling update continues only when the restarted node has caught up.
          readinessProbe:
            httpGet: {path: "/readyz?settled", port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/flotilla}
            - {name: tmp, mountPath: /tmp}
            - {name: certs, mountPath: /etc/flotilla/certs, readOnly: true}
            {{- if .Values.redis.serverSecret }}
            - {name: server, mountPath: /etc/flotilla/server, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- include "flotilla.certsVolume" (list . "node-any") | nindent 8 }}
        {{- with .Values.redis.serverSecret }}
        - {name: server, secret: {secretName: {{ quote . }}, defaultMode: 288}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
    {{- with .Values.extraVolumeClaimTemplates }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
