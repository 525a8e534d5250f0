{{- if and .Values.backup.enabled (not (.Values.backup.follow).enabled) -}}
{{- $backup := .Values.backup -}}
{{- $create := concat (list "backup" "create" (print "--expect-every=" $backup.expectEvery)) $backup.createFlags -}}
{{- $steps := list (dict "name" "create" "args" $create) -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "flotilla.name" . }}-backup
  {{- include "flotilla.metadata" (list . "backup") | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # The delay doubles from 10 seconds up to 6 minutes, so the retries continue for about half an hour.
      backoffLimit: 9
      activeDeadlineSeconds: {{ include "flotilla.deadline" . }}
      template:
        {{- include "flotilla.jobPod" (dict "root" . "component" "backup" "steps" $steps "certificate" "backup" "repository" true) | nindent 8 }}
{{- end }}
