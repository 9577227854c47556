# The rules about calls in contrib/mixin of etcd 3.7.1 (Apache License 2.0), with its default
# configuration. The two levels of etcdHighNumberOfFailedGRPCRequests are the stricter level here.
groups:
  - name: etcd
    rules:
      - alert: etcdHighNumberOfFailedGRPCRequests
        expr: >
          100 * sum(rate(grpc_server_handled_total{job=~".*etcd.*", grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m])) without (grpc_type, grpc_code)
          / sum(rate(grpc_server_handled_total{job=~".*etcd.*"}[5m])) without (grpc_type, grpc_code)
          > 1
        for: 10m
      - alert: etcdGRPCRequestsSlow
        expr: >
          histogram_quantile(0.99, sum(rate(grpc_server_handling_seconds_bucket{job=~".*etcd.*", grpc_method!="Defragment", grpc_type="unary"}[5m])) without(grpc_type))
          > 0.15
        for: 10m
