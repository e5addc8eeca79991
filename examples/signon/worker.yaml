apiVersion: v1
kind: ServiceAccount
metadata: {name: worker}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: worker}
spec:
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker}
    spec:
      serviceAccountName: worker
      # Otherwise the Service "writ" would add variables that begin with WRIT_.
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: worker
          image: worker:dev
          env:
            - {name: WRIT_URL, value: "https://writ:7404"}
            - {name: WRIT_CA, value: /etc/writ/ca.crt}
            - {name: WRIT_WORKER_TOKEN_FILE, value: /etc/writ/token}
            - {name: WRIT_READY_ADDR, value: ":8080"}
          readinessProbe:
            httpGet: {port: 8080}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          # Use no subPath, because a renewed token would not reach it.
          volumeMounts:
            - {name: writ, mountPath: /etc/writ, readOnly: true}
      volumes:
        - name: writ
          projected:
            sources:
              - serviceAccountToken: {path: token, audience: writ, expirationSeconds: 600}
              - secret: {name: writ-tls, items: [{key: ca.crt, path: ca.crt}]}
