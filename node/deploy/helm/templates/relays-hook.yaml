{{- $relays := .Values.relays | default dict }}
{{- $name := printf "%s-relay" (include "pennon.name" .) }}
{{- /* What runs now decides. Argo CD and `helm template` cannot look that up, so they go by the values. */}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $replicas := dig "spec" "replicas" ($relays.replicas | default 2) $running | int }}
{{- if and (or $relays.replicas $relays.upstream) (gt $replicas 1) (not .Values.allowDegradedUpgrade) }}
# A part of the hook, so that it also exists in an upgrade from a chart without it.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-ready
  labels: {{- include "pennon.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-2"
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: pennon-relay
    app.kubernetes.io/instance: {{ include "pennon.name" . | quote }}
  ports:
    - {name: api, port: 7400, targetPort: api}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "pennon.name" . }}-check-relays
  labels: {{- include "pennon.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    # Before the hook that changes the voters, so that a refusal leaves everything as it was.
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ add .Values.hookDeadlineSeconds 50 }}
  template:
    metadata: {{- include "pennon.jobMetadata" (list . "hook") | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- $values := merge (dict "tokenSecret" $relays.tokenSecret) .Values }}
      {{- $pod := dict "Values" $values "tokenKey" "relay.token" "optionalSecrets" true "Release" .Release "Chart" .Chart "Template" .Template }}
      {{- include "pennon.pod" $pod | nindent 6 }}
      containers:
        - name: check-relays
          {{- include "pennon.container" . | nindent 10 }}
          command: [bash, -c, {{ .Files.Get "files/check-relays.sh" | toJson }}]
          env:
            - {name: SERVICE, value: {{ printf "%s-ready.%s.svc.%s" $name .Release.Namespace .Values.clusterDomain | quote }}}
            - {name: DEADLINE_SECONDS, value: {{ int .Values.hookDeadlineSeconds | quote }}}
          resources: {{ include "pennon.hookResources" . }}
{{- end }}
