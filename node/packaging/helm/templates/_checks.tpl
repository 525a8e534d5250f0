{{/* Rejects the combinations of `options` and other values with which a node would not start. */}}
{{- define "flotilla.checkOptions" -}}
{{- $redis := .Values.redis -}}
{{- if and (include "flotilla.hasDefaultUser" .) (not $redis.password) (not $redis.passwordSecret) -}}
  {{- fail "the user default has no password: set redis.password or redis.passwordSecret, or set options.resp.default_user to false" -}}
{{- end -}}
{{- if and (include "flotilla.hasHttpLogin" .) (not .Values.http.tls) -}}
  {{- fail "options.http.login would send passwords in plain text: set http.tls to true" -}}
{{- end -}}
{{- if and $redis.serverSecret (not $redis.tls) (not .Values.http.tls) -}}
  {{- fail "no port would present the certificate in redis.serverSecret: set redis.tls or http.tls to true" -}}
{{- end -}}
{{- $asksForCertificates := not (include "flotilla.option" (list . "resp-tls-clients") | regexMatch "^(?i)(none)?$") -}}
{{- if and $asksForCertificates (not $redis.tls) -}}
  {{- fail "options.resp.tls_clients applies only to the TLS port: set redis.tls to true" -}}
{{- end -}}
{{- if and (include "flotilla.option" (list . "certs-client-ca")) (not $asksForCertificates) -}}
  {{- fail "options.certs.client_ca has no effect: set options.resp.tls_clients to optional or required" -}}
{{- end -}}
{{- $writable := list "/var/lib/flotilla" -}}
{{- range .Values.extraVolumeMounts -}}
  {{- if not .readOnly }}{{ $writable = append $writable .mountPath }}{{ end -}}
{{- end -}}
{{- include "flotilla.checkPath" (list . "storage.log_dir" $writable) -}}
{{- include "flotilla.checkPath" (list . "security_log.file" (concat (list "/dev/stdout" "/dev/stderr" "/dev/fd" "/proc" "/tmp") $writable)) -}}
{{- end -}}

{{/*
Rejects an option with a path at which the node cannot store a file. Takes a list of the root context, the option's key,
and the permitted paths. A relative path is on the data volume, because that is the working directory.
*/}}
{{- define "flotilla.checkPath" -}}
{{- $key := index . 1 -}}
{{- $path := include "flotilla.option" (list (first .) ($key | replace "." "-" | replace "_" "-")) -}}
{{- $isPermitted := not (isAbs $path) -}}
{{- range last . -}}
  {{- $isPermitted = or $isPermitted (hasPrefix (print (clean .) "/") (print (clean $path) "/")) -}}
{{- end -}}
{{- if not $isPermitted -}}
  {{- fail (printf "options.%s is %s, where the node cannot store it: use one of %s, or add a volume to extraVolumeMounts" $key $path (join ", " (last .))) -}}
{{- end -}}
{{- end -}}
