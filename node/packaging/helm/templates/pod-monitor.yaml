{{- if (.Values.podMonitor).enabled -}}
{{- $name := include "flotilla.name" . -}}
{{- $own := .Values.podMonitor.endpoint | default dict -}}
{{- if and (include "flotilla.hasHttpLogin" .) (not $own.basicAuth) -}}
{{- fail "with options.http.login, Prometheus must log in: set podMonitor.endpoint.basicAuth" -}}
{{- end -}}
{{- if and .Values.http.tls .Values.redis.serverSecret (not $own.tlsConfig) -}}
{{- fail "the chart does not know the CA and the name of the certificate in redis.serverSecret: set podMonitor.endpoint.tlsConfig" -}}
{{- end -}}
{{- $endpoint := dict "port" "http" "interval" "15s" -}}
{{- if .Values.http.tls -}}
{{- $secret := .Values.tls.secret | default (print $name "-node-any-tls") -}}
{{- $tls := dict "ca" (dict "secret" (dict "name" $secret "key" "ca.crt")) "serverName" (print $name "." .Release.Namespace ".svc") -}}
{{- $endpoint = merge $endpoint (dict "scheme" "https" "tlsConfig" $tls) -}}
{{- end -}}
{{- range $field, $value := omit $own "relabelings" -}}
{{- $_ := set $endpoint $field $value -}}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  {{- $metadata := include "flotilla.metadata" (list . "monitor") | fromYaml }}
  {{- merge $metadata (dict "labels" (.Values.podMonitor.labels | default dict)) | toYaml | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "flotilla.selector" (list . "node") | nindent 6 }}
  podMetricsEndpoints:
    - {{- toYaml $endpoint | nindent 6 }}
      relabelings:
        # The alerts and the dashboards need one job for each cluster, with `flotilla` in its name.
        - {action: replace, targetLabel: job, replacement: flotilla/{{ .Release.Namespace }}/{{ $name }}}
        # Unlike its address, the name of a pod stays the same when the pod is replaced.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
        {{- with $own.relabelings }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
