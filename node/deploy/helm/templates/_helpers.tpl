{{/*
The name of the resources. A change of it would start an empty cluster, so a dependency keeps the name that it has. Charts up
to 0.3.0 refused `enabled`, which tells a new dependency apart where lookup finds nothing, as in Argo CD.
*/}}
{{- define "pennon.name" -}}
{{- $name := .Release.Name }}
{{- if .Values.fullnameOverride }}
{{- $name = .Values.fullnameOverride }}
{{- else if contains "/charts/" .Template.BasePath }}
{{- $suffixed := printf "%s-%s" .Release.Name .Chart.Name }}
{{- $name = ternary $suffixed $name (hasKey .Values "enabled") }}
{{- range list $suffixed .Release.Name }}
{{- $labels := dig "spec" "selector" "matchLabels" dict (lookup "apps/v1" "StatefulSet" $.Release.Namespace .) }}
{{- if eq (get $labels "app.kubernetes.io/name") "pennon" }}{{ $name = . }}{{ end }}
{{- end }}
{{- end }}
{{- $name }}
{{- end }}

{{/* The DNS suffix of the pods. */}}
{{- define "pennon.domain" -}}
{{ include "pennon.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The first three voters, which exist at every size. Takes the root context and a format for each host. */}}
{{- define "pennon.seeds" -}}
{{- $root := first . }}
{{- range $ordinal := until 3 }}
{{- if $ordinal }},{{ end }}
{{- printf (last $) (printf "%s-%d.%s" (include "pennon.name" $root) $ordinal (include "pennon.domain" $root)) }}
{{- end }}
{{- end }}

{{/* Selects voters and learners. */}}
{{- define "pennon.labels" -}}
app.kubernetes.io/name: pennon
app.kubernetes.io/instance: {{ include "pennon.name" . | quote }}
{{- end }}

{{/* The metadata of a job's pod. Takes the root context and the component. Its name keeps it out of the Services. */}}
{{- define "pennon.jobMetadata" -}}
{{- $values := (first .).Values }}
{{- $own := dict "app.kubernetes.io/name" "pennon-job" "app.kubernetes.io/instance" (include "pennon.name" (first .)) "app.kubernetes.io/component" (last .) -}}
labels: {{ mergeOverwrite (dict) ($values.podLabels | default dict) ($values.jobLabels | default dict) $own | toJson }}
annotations: {{ mergeOverwrite (dict) ($values.podAnnotations | default dict) ($values.jobAnnotations | default dict) | toJson }}
{{- end }}

{{/* The fields that all pods share. They end with the list of volumes, which the caller may continue. */}}
{{- define "pennon.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  {{- if not .Values.assignedUser }}
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
volumes:
  - name: token
    secret:
      secretName: {{ .Values.tokenSecret | default (print (include "pennon.name" .) "-token") | quote }}
      {{- if .optionalSecrets }}
      optional: true
      {{- end }}
      defaultMode: 288 # 0440
      {{- $key := .tokenKey | default "operator.token" }}
      items: [{key: {{ $key }}, path: {{ $key }} }]
  - name: tls
    secret:
      secretName: {{ .Values.tlsSecret | default (print (include "pennon.name" .) "-tls") | quote }}
      {{- if .optionalSecrets }}
      optional: true
      {{- end }}
      defaultMode: 288
{{- end }}

{{/* The fields that all containers share. They end with the list of mounts, which the caller may continue. */}}
{{- define "pennon.container" -}}
image: {{ required "image is required: build one as in docs/install.md, and push it to your registry" .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  - {name: token, mountPath: /etc/pennon/token, readOnly: true}
  - {name: tls, mountPath: /etc/pennon/tls, readOnly: true}
{{- end }}

{{/* Points the CLI at the cluster. */}}
{{- define "pennon.clientEnv" -}}
- {name: PENNON_URL, value: {{ include "pennon.seeds" (list . "https://%s:7400") | quote }}}
- {name: PENNON_TOKEN_FILE, value: /etc/pennon/token/operator.token}
- {name: PENNON_CA_FILE, value: /etc/pennon/tls/ca.crt}
{{- end }}

{{- /* The volumes and mounts for workload identity and outbound requests, which nodes and relays share. Each ends a list. */}}
{{- define "pennon.sharedVolumes" -}}
{{- with .Values.outboundCaSecret }}
- name: outbound-ca
  secret: {secretName: {{ quote . }}, defaultMode: 288, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
{{- with .Values.workloadsConfigMap }}
- name: workloads
  configMap: {name: {{ quote . }}}
{{- end }}
{{- if .Values.workloadsFromThisCluster }}
- name: kubernetes
  projected:
    defaultMode: 288
    sources:
      - serviceAccountToken: {path: token}
      - configMap: {name: kube-root-ca.crt}
{{- end }}
{{- end }}

{{- define "pennon.sharedMounts" -}}
{{- if .Values.outboundCaSecret }}
- {name: outbound-ca, mountPath: /etc/pennon/outbound-ca, readOnly: true}
{{- end }}
{{- if .Values.workloadsConfigMap }}
- {name: workloads, mountPath: /etc/pennon/workloads, readOnly: true}
{{- end }}
{{- if .Values.workloadsFromThisCluster }}
- {name: kubernetes, mountPath: /etc/pennon/kubernetes, readOnly: true}
{{- end }}
{{- end }}

{{/* The proxy and the value `env`, for nodes and relays. */}}
{{- define "pennon.serverEnv" -}}
{{- $values := .Values }}
{{- $defaults := dict "PENNON_SHUTDOWN_DELAY" "5" }}
{{- if $values.proxySecret }}
{{- range list "HTTPS_PROXY" "HTTP_PROXY" }}
- name: {{ . }}
  valueFrom: {secretKeyRef: {name: {{ quote $values.proxySecret }}, key: url}}
{{- end }}
{{- end }}
{{- if or $values.proxySecret $values.noProxy }}
{{- $_ := set $defaults "NO_PROXY" (list $values.clusterDomain $values.noProxy | compact | join ",") }}
{{- end }}
{{- range $name, $value := merge (dict) $values.env $defaults }}
- {name: {{ quote $name }}, value: {{ quote $value }}}
{{- end }}
{{- end }}

{{- define "pennon.hookResources" -}}
{{- $default := pick (.Values.resources | default dict) "limits" | merge (dict "requests" (dict "cpu" "50m" "memory" "64Mi")) }}
{{- .Values.hookResources | default $default | toJson }}
{{- end }}
