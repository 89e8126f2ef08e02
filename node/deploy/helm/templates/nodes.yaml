{{- if not (.Values.relays).upstream }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,39}$" (include "pennon.name" .)) }}
{{- fail "the release name is part of DNS names: use at most 40 lowercase letters, digits and hyphens, starting with a letter, or set fullnameOverride" }}
{{- end }}
{{- $domain := include "pennon.domain" . }}
{{- $host := ternary "[::]" "0.0.0.0" (eq (toString .Values.ipFamily) "IPv6") }}
{{- $loopback := ternary "[::1]" "127.0.0.1" (eq (toString .Values.ipFamily) "IPv6") }}
{{- range $role, $replicas := dict "voter" .Values.voters "learner" .Values.learners }}
{{- with $ }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "pennon.name" . }}{{ if eq $role "learner" }}-learner{{ end }}
  labels: {{- include "pennon.labels" . | nindent 4 }}
spec:
  replicas: {{ $replicas }}
  serviceName: {{ include "pennon.name" . }}-nodes
  # Nodes become ready only after they find each other.
  podManagementPolicy: Parallel
  # Lets clients reconnect before a rolling update stops the next pod.
  minReadySeconds: 15
  selector:
    matchLabels:
      {{- include "pennon.labels" . | nindent 6 }}
      app.kubernetes.io/component: {{ $role }}
  template:
    # Nothing here depends on the number of nodes, so scaling restarts no pod.
    metadata:
      labels:
        {{- include "pennon.labels" . | nindent 8 }}
        app.kubernetes.io/component: {{ $role }}
        {{- with omit (.Values.podLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "pennon.pod" . | nindent 6 }}
        {{- with include "pennon.sharedVolumes" . }}{{ trim . | nindent 8 }}{{ end }}
        {{- with .Values.sinksSecret }}
        - name: sinks
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- with .Values.prometheusSecret }}
        - name: prometheus
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- with .Values.oidcSecret }}
        - name: oidc
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels:
                    {{- include "pennon.labels" $ | nindent 20 }}
                    app.kubernetes.io/component: {{ $role }}
            {{- end }}
        {{- end }}
      containers:
        - name: pennon
          {{- include "pennon.container" . | nindent 10 }}
            - {name: data, mountPath: /var/lib/pennon}
            {{- with include "pennon.sharedMounts" . }}{{ trim . | nindent 12 }}{{ end }}
            {{- if .Values.sinksSecret }}
            - {name: sinks, mountPath: /etc/pennon/sinks, readOnly: true}
            {{- end }}
            {{- if .Values.prometheusSecret }}
            - {name: prometheus, mountPath: /etc/pennon/prometheus, readOnly: true}
            {{- end }}
            {{- if .Values.oidcSecret }}
            - {name: oidc, mountPath: /etc/pennon/oidc, readOnly: true}
            {{- end }}
          command: [pennon, serve]
          args:
            - --autopilot
            {{- if eq $role "learner" }}
            - --learner
            {{- end }}
            - --name=$(POD_NAME)
            - --data=/var/lib/pennon/data
            - --listen={{ $host }}:7400
            - --peer-listen={{ $host }}:7500
            - --advertise=$(POD_NAME).{{ $domain }}:7400
            - --peer-advertise=$(POD_NAME).{{ $domain }}:7500
            - --join={{ include "pennon.seeds" (list . "%s:7500") }}
            - --admin-token-file=/etc/pennon/token/operator.token
            - --tls-cert=/etc/pennon/tls/tls.crt
            - --tls-key=/etc/pennon/tls/tls.key
            - --peer-ca=/etc/pennon/tls/ca.crt
            - --log-format=json
            {{- if .Values.workloadsConfigMap }}
            - --workloads-file=/etc/pennon/workloads/workloads.toml
            {{- end }}
            {{- if .Values.sinksSecret }}
            - --sinks-file=/etc/pennon/sinks/sinks.toml
            {{- end }}
            {{- if .Values.prometheusSecret }}
            - --prometheus-file=/etc/pennon/prometheus/prometheus.toml
            {{- end }}
            {{- if .Values.oidcSecret }}
            - --oidc-file=/etc/pennon/oidc/oidc.toml
            {{- end }}
            {{- if .Values.outboundCaSecret }}
            - --outbound-ca-file=/etc/pennon/outbound-ca/ca.crt
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_REVISION
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['controller-revision-hash']"}}
            - name: POD_MACHINE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            # For the CLI in kubectl exec.
            {{- include "pennon.clientEnv" . | nindent 12 }}
            {{- include "pennon.serverEnv" . | trim | nindent 12 }}
          ports:
            - {name: api, containerPort: 7400}
            - {name: peer, containerPort: 7500}
          # A new pod gets up to an hour to catch up. Until then it receives no traffic and holds back a rolling update.
          startupProbe:
            exec:
              command: [bash, -c, {{ .Files.Get "files/startup.sh" | toJson }}, startup, "https://{{ $loopback }}:7400/readyz"]
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
          readinessProbe:
            httpGet: {scheme: HTTPS, port: api, path: {{ quote .Values.readinessPath }}}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 2
          livenessProbe:
            httpGet: {scheme: HTTPS, port: api, path: /livez}
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{ toJson .Values.resources }}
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
{{- end }}
{{- end }}
{{- end }}
