{{/* The DNS suffix of the pods. */}}
{{- define "pennon.domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The first three voters, which exist at every size. Takes the root context and a format for each host. */}}
{{- define "pennon.seeds" -}}
{{- $root := first . }}
{{- range $ordinal := until 3 }}
{{- if $ordinal }},{{ end }}
{{- printf (last $) (printf "%s-%d.%s" $root.Release.Name $ordinal (include "pennon.domain" $root)) }}
{{- end }}
{{- end }}

{{/* Selects voters and learners. */}}
{{- define "pennon.labels" -}}
app.kubernetes.io/name: pennon
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The fields that all pods share. They end with the list of volumes, which the caller may continue. */}}
{{- define "pennon.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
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
      secretName: {{ required "tokenSecret is required: the name of a Secret with the key operator.token" .Values.tokenSecret | quote }}
      defaultMode: 288 # 0440
      items: [{key: operator.token, path: operator.token}]
  - name: tls
    secret:
      secretName: {{ required "tlsSecret is required: the name of a Secret with the keys tls.crt, tls.key and ca.crt" .Values.tlsSecret | quote }}
      defaultMode: 288
{{- end }}

{{/* The fields that all containers share. They end with the list of mounts, which the caller may continue. */}}
{{- define "pennon.container" -}}
image: {{ required "image is required: build node/deploy/Dockerfile and push it to your registry" .Values.image | quote }}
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
