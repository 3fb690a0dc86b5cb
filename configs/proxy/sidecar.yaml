# An application with redoubt-proxy in its pod. docs/proxy.md says how to make the Secret.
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
                secretKeyRef: {name: redoubt-proxy, key: password}
            - name: REDIS_URL
              value: redis://application:$(REDIS_PASSWORD)@127.0.0.1:6379
      volumes:
        - name: redoubt-proxy
          secret: {secretName: redoubt-proxy, defaultMode: 288}
