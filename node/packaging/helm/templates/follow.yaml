{{- if and .Values.backup.enabled (.Values.backup.follow).enabled -}}
{{- $follow := .Values.backup.follow -}}
{{- $intervals := list (print "--every=" ($follow.every | default "1m")) (print "--expect-every=" ($follow.expectEvery | default "5m")) -}}
{{- $args := concat (list "backup" "follow") $intervals .Values.backup.createFlags ($follow.flags | default list) -}}
{{- $steps := list (dict "name" "follow" "args" $args) -}}
{{- $pod := dict "root" . "component" "follow" "steps" $steps "certificate" "backup" "repository" true "restart" "Always" -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "flotilla.name" . }}-follow
  {{- include "flotilla.metadata" (list . "follow") | nindent 2 }}
spec:
  replicas: 1
  # Only one process can hold the repository's lock, so the old pod must stop before the new one starts.
  strategy:
    type: Recreate
  selector:
    matchLabels: {{- include "flotilla.selector" (list . "follow") | nindent 6 }}
  template: {{- include "flotilla.jobPod" $pod | nindent 4 }}
{{- end }}
