{{/*
Turns the value `options` into a list of flags. Takes a list of a prefix and a map. Nested maps and dotted keys mean the
same, as in TOML. Unlike a mistyped variable, a mistyped flag stops the first pod of a rolling update.
*/}}
{{- define "flotilla.options" -}}
{{- $prefix := first . -}}
{{- range $name, $value := last . -}}
  {{- $key := print $prefix $name -}}
  {{- $flag := $key | replace "." "-" | replace "_" "-" -}}
  {{- if kindIs "map" $value -}}
    {{- include "flotilla.options" (list (print $key ".") $value) -}}
  {{- else if regexMatch "^(node-id|data-dir|advertise|join|initial-cluster|listen-.*|certs-(ca|cert|key|server-.*)|resp-password|stop-delay|http-tls)$" $flag -}}
    {{- fail (printf "options.%s cannot be set, because the chart sets that option: see values.yaml for the chart's own values" $key) -}}
  {{- else if kindIs "slice" $value -}}
    {{- fail (printf "options.%s is a list: write its items as one string, separated by commas" $key) -}}
  {{- else if not (kindIs "invalid" $value) -}}
    {{- /* Helm reads numbers as floats, and would print a million as 1e+06. */ -}}
    {{- $text := kindIs "string" $value | ternary $value (toJson $value) -}}
    {{- /* Kubernetes would expand $(NAME) in an argument. */}}
- {{ print "--" $flag "=" $text | replace "$" "$$" | quote }}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* The value of one option in `options`, or nothing. Takes a list of the root context and the flag without its dashes. */}}
{{- define "flotilla.option" -}}
{{- $prefix := print "--" (last .) "=" -}}
{{- range include "flotilla.options" (list "" (first .).Values.options) | fromYamlArray -}}
  {{- if hasPrefix $prefix . }}{{ trimPrefix $prefix . | trim }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Not empty unless `options` disables the user `default`. A node rejects a password for a disabled user. */}}
{{- define "flotilla.hasDefaultUser" -}}
{{- if not (include "flotilla.option" (list . "resp-default-user") | regexMatch "^(?i)(false|off|no|0)$") }}true{{ end -}}
{{- end -}}

{{/* Not empty if `options` requires a login on the HTTP port. */}}
{{- define "flotilla.hasHttpLogin" -}}
{{- if include "flotilla.option" (list . "http-login") | regexMatch "^(?i)(true|on|yes|1)$" }}true{{ end -}}
{{- end -}}
