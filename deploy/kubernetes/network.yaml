# It has an effect only if the cluster's network plugin enforces network policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: writ}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: writ}
  policyTypes: [Ingress]
  ingress:
    # These ports ask for a token or a signature. Add "from" to narrow them to your clients.
    - ports: [{port: grpc}, {port: http-api}, {port: hooks}]
    # Gossip and Raft are for the nodes.
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: writ}
      ports: [{port: gossip}, {port: 7402, protocol: UDP}, {port: raft}]
    # Metrics need no token. Name the namespace of your Prometheus here.
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
      ports: [{port: http}]
