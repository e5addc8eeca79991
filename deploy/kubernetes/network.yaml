# "make generate" generates this file from deploy/helm/writ. Change it with a kustomize patch.
# This policy has an effect only if the cluster's network plugin enforces network policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: writ}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: writ}
  policyTypes: [Ingress]
  ingress:
    # These ports require a token or a signature.
    - ports: [{port: grpc}, {port: http-api}, {port: hooks}]
    # Gossip and Raft are for the nodes.
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: writ}
      ports: [{port: gossip}, {port: 7402, protocol: UDP}, {port: raft}]
    # Metrics need no token. Only the namespace of Prometheus may read them.
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
      ports: [{port: http}]
