# An application with redoubt-proxy in its pod, beside the chart's release `redoubt`. See docs/proxy.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: redoubt-proxy
data:
  proxy.conf: |
    port 6379

    # Each of the release's pods has a Service of its name. For a cluster of one shard, replace these
    # four lines by one such as `cluster-node redoubt-shard0-0 6379` for each pod.
    master-name mymaster
    sentinel redoubt-0 26379
    sentinel redoubt-1 26379
    sentinel redoubt-2 26379
    lookup-user application
    lookup-password-file password

    # Leave these out if `tls.enabled` is false. The name is `tls.peerName`.
    tls yes
    tls-ca-cert-file ca.crt
    tls-expected-peer-name member.redoubt.internal
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop}
    spec:
      securityContext:
        fsGroup: 999
      # With this restart policy, the proxy starts before the application and stops after it.
      initContainers:
        - name: redoubt-proxy
          image: redoubt
          restartPolicy: Always
          args: [redoubt-proxy, /etc/redoubt-proxy/proxy.conf, --http-port, "9122", --http-bind, "*", "-::*"]
          ports:
            - {name: metrics, containerPort: 9122}
          # The proxy has no readiness probe: a failover must not take the pod out of its service.
          startupProbe:
            httpGet: {path: /metrics, port: metrics}
            periodSeconds: 1
            failureThreshold: 30
          securityContext:
            runAsUser: 999
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: redoubt-proxy, mountPath: /etc/redoubt-proxy, readOnly: true}
      containers:
        - name: shop
          image: shop
          env:
            - name: REDIS_PASSWORD
              valueFrom:
                secretKeyRef: {name: redoubt-application, key: password}
            - name: REDIS_URL
              value: redis://application:$(REDIS_PASSWORD)@127.0.0.1:6379
      volumes:
        - name: redoubt-proxy
          projected:
            defaultMode: 288
            sources:
              - configMap: {name: redoubt-proxy}
              # With `auth.existingSecret` or `tls.existingSecret`, `helm get notes` says where `password` and `ca.crt` are.
              - secret: {name: redoubt-application}
