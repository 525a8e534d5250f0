{{/*
The pod template of a Job, or of the continuous backup. Takes a dictionary with these keys:
  root         the root context
  component    the value of the component label
  steps        a list of dictionaries with a container's `name`, `args` and optional `script`, which run one after the other
  certificate  the owner of the client certificate, unless the steps need no cluster
  repository   true if the last argument of each step is the backup repository
  identity     the name of a Secret with the identity that decrypts backups
  restart      the pod's restart policy, which is Never by default
*/}}
{{- define "flotilla.jobPod" -}}
{{- $backup := .repository | default false | ternary .root.Values.backup dict -}}
metadata:
  {{- $selector := include "flotilla.selector" (list .root .component) | fromYaml }}
  labels: {{- merge $selector (.root.Values.jobPodLabels | default dict) | toYaml | nindent 4 }}
  {{- with .root.Values.jobPodAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "flotilla.pod" .root | nindent 2 }}
  restartPolicy: {{ .restart | default "Never" }}
  {{- with $backup.serviceAccountName }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- with initial .steps }}
  initContainers:
    {{- range . }}
    {{- include "flotilla.jobContainer" (list $ $backup .) | nindent 4 }}
    {{- end }}
  {{- end }}
  containers:
    {{- include "flotilla.jobContainer" (list $ $backup (last .steps)) | nindent 4 }}
  volumes:
    - {name: tmp, emptyDir: {}}
    {{- with .certificate }}
    {{- include "flotilla.certsVolume" (list $.root .) | nindent 4 }}
    {{- end }}
    {{- with $backup.claim }}
    - {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
    {{- end }}
    {{- with $backup.caSecret }}
    - {name: s3, secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}}
    {{- end }}
    {{- with .identity }}
    - {name: identity, secret: {secretName: {{ quote . }}, defaultMode: 288}}
    {{- end }}
    {{- with $backup.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}

{{/* One step of a Job. Takes a list of the dictionary of "flotilla.jobPod", the backup values that apply, and the step. */}}
{{- define "flotilla.jobContainer" -}}
{{- $job := first . -}}
{{- $backup := index . 1 -}}
{{- $step := last . -}}
- name: {{ $step.name }}
  {{- include "flotilla.container" $job.root | nindent 2 }}
  {{- with $step.script }}
  command: [sh, -c, {{ quote . }}, sh]
  {{- end }}
  args:
    {{- range concat $step.args ($backup.repositoryFlags | default list) }}
    - {{ quote . }}
    {{- end }}
    {{- if $backup.caSecret }}
    - --s3-ca=/etc/flotilla/s3/ca.crt
    {{- end }}
    {{- if $job.identity }}
    - --identity=/etc/flotilla/identity/identity.txt
    {{- end }}
    {{- if $job.repository }}
    - {{ $backup.repository | default "/var/backups/flotilla/repository" | quote }}
    {{- end }}
  {{- if $job.certificate }}
  env: {{- include "flotilla.clientEnvironment" (include "flotilla.endpoints" $job.root) | nindent 4 }}
  {{- end }}
  {{- with $backup.envSecret }}
  envFrom:
    - secretRef: {name: {{ quote . }}}
  {{- end }}
  resources: {{- toYaml $job.root.Values.jobResources | nindent 4 }}
  volumeMounts:
    - {name: tmp, mountPath: /tmp}
    {{- if $job.certificate }}
    - {name: certs, mountPath: /etc/flotilla/certs, readOnly: true}
    {{- end }}
    {{- if $backup.claim }}
    - {name: backups, mountPath: /var/backups/flotilla}
    {{- end }}
    {{- if $backup.caSecret }}
    - {name: s3, mountPath: /etc/flotilla/s3, readOnly: true}
    {{- end }}
    {{- if $job.identity }}
    - {name: identity, mountPath: /etc/flotilla/identity, readOnly: true}
    {{- end }}
    {{- with $backup.extraVolumeMounts }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}

{{/* The deadline of a CronJob's Jobs in seconds. After `helm upgrade --reuse-values`, the value may be missing. */}}
{{- define "flotilla.deadline" -}}
{{ .Values.backup.deadlineSeconds | default 82800 | int }}
{{- end -}}
