# Alerts for Prometheus, explained in docs/monitoring.md. They apply to all jobs with "dkv" in their name.
groups:
  - name: dkv
    rules:
      # 1 if the node is ready, 0 if it isn't or if Prometheus can't reach it.
      - record: dkv:node_ready
        expr: dkv_ready{job=~".*dkv.*"} or 0 * up{job=~".*dkv.*"}

      - alert: DkvNoMajority
        expr: sum by (job) (dkv:node_ready) <= count by (job) (dkv:node_ready) / 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} can't accept writes: only {{ $value }} nodes are ready"

      - alert: DkvCannotLoseNode
        expr: >
          sum by (job) (dkv:node_ready) <= floor(count by (job) (dkv:node_ready) / 2) + 1
          and count by (job) (dkv:node_ready) > 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} stops accepting writes if it loses another node: {{ $value }} are ready"

      # Each node counts the replicas as dkv status does. A node that is cut off isn't ready, and is left out.
      - alert: DkvDatabaseNoMajority
        expr: min by (job) (dkv_failures_tolerated and dkv_ready == 1) < 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A database of {{ $labels.job }} can't accept writes. dkv status names it"

      - alert: DkvDatabaseCannotLoseNode
        expr: >
          min by (job) (dkv_failures_tolerated and dkv_ready == 1) == 0
          and count by (job) (dkv:node_ready) > 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A database of {{ $labels.job }} stops accepting writes if it loses another node. dkv status names it"

      - alert: DkvNodeNotReady
        expr: dkv:node_ready == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} isn't ready. Its page /health says why"

      - alert: DkvDataDiffers
        expr: dkv_data_differs == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has other data than other nodes. Its page /health says what to do"

      - alert: DkvCertificateExpires
        expr: dkv_certificate_expires_seconds < 30 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. Renew it with: dkv certs renew"

      # Any node may send a backup, and a restarted node has forgotten it.
      - alert: DkvBackupOld
        expr: min by (job) (min_over_time(dkv_backup_age_seconds[25h])) > 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has had no backup for more than a day"

      - alert: DkvBackupStopped
        expr: >
          min by (job) (dkv_backup_age_seconds{kind="follow"}) > 60
          and min by (job) (min_over_time(dkv_backup_age_seconds{kind="follow"}[25h])) <= 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "dkv backup --follow no longer saves all changes of {{ $labels.job }}. Its log says why"

      - alert: DkvMemberBehind
        expr: dkv_member_lag_entries > 1000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.member }} is {{ $value }} log entries behind"

      - alert: DkvLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job=~".*dkv.*"}[15m]) > 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value }} new leaders in 15 minutes"

      - alert: DkvWritesFail
        expr: rate(etcd_server_proposals_failed_total{job=~".*dkv.*"}[5m]) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} writes per second fail on {{ $labels.instance }}"

      - alert: DkvRequestsFail
        expr: >
          sum by (job, instance) (rate(grpc_server_handled_total{job=~".*dkv.*", grpc_code=~"Unavailable|Unknown|Internal|DataLoss"}[5m]))
          > 0.05 * sum by (job, instance) (rate(grpc_server_handled_total{job=~".*dkv.*"}[5m]))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "More than 5 % of the gRPC calls to {{ $labels.instance }} fail"

      # Locks and elections take as long as somebody else holds them.
      - alert: DkvRequestsSlow
        expr: >
          sum by (job, instance, grpc_method) (rate(grpc_server_handling_seconds_sum{job=~".*dkv.*", grpc_type="unary", grpc_method!~"Lock|Campaign"}[5m]))
          > 0.25 * sum by (job, instance, grpc_method) (rate(grpc_server_handling_seconds_count{job=~".*dkv.*", grpc_type="unary", grpc_method!~"Lock|Campaign"}[5m]))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.grpc_method }} takes more than 250 ms on {{ $labels.instance }}"

      - alert: DkvDiskFull
        expr: dkv_disk_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full: the node only accepts deletes"

      - alert: DkvDiskFillsUp
        expr: predict_linear(dkv_disk_available_bytes[30m], 4 * 3600) < 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full in less than 4 hours"

      - alert: DkvKeysFillMemory
        expr: dkv_index_bytes > 0.8 * dkv_index_limit_bytes
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The keys on {{ $labels.instance }} take over 80% of their memory: at 100%, it refuses puts"

      - alert: DkvClockWrong
        expr: abs(dkv_clock_offset_seconds) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value }} s: a second wrong clock can expire keys early"

      - alert: DkvDiskSlow
        expr: >
          rate(etcd_disk_wal_fsync_duration_seconds_sum{job=~".*dkv.*"}[5m])
          > 0.1 * rate(etcd_disk_wal_fsync_duration_seconds_count{job=~".*dkv.*"}[5m])
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Writes to the disk of {{ $labels.instance }} take more than 100 ms"

      - alert: DkvNetworkSlow
        expr: >
          rate(etcd_network_peer_round_trip_time_seconds_sum{job=~".*dkv.*"}[5m])
          > 0.1 * rate(etcd_network_peer_round_trip_time_seconds_count{job=~".*dkv.*"}[5m])
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} waits more than 100 ms for {{ $labels.To }}"

      - alert: DkvOverloaded
        expr: >
          rate(dkv_event_loop_delay_seconds_sum[5m]) > 0.05 * rate(dkv_event_loop_delay_seconds_count[5m])
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is busy: requests wait for more than 50 ms"

      - alert: DkvDataHidden
        expr: sum by (job) (dkv_groups_hidden) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus may not read every database of {{ $labels.job }}, so alerts for queues stay silent. See docs/monitoring.md"

      # Only a leader reports its queues. `max by` drops the label of that node, so that a change of
      # the leader doesn't restart the time of an alert.
      - alert: DkvQueueDeadLetters
        expr: max by (job, database, queue) (dkv_queue_messages{state="dead"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The queue {{ $labels.queue }} of {{ $labels.database }} has {{ $value }} dead letters. dkv queue list shows their errors"

      # Also for a paused queue, in case nobody remembers to resume it.
      - alert: DkvQueueBacklogOld
        expr: max by (job, database, queue) (dkv_queue_age_seconds) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A message in the queue {{ $labels.queue }} of {{ $labels.database }} has waited for {{ $value | humanizeDuration }}"

      - alert: DkvQueueNoListeners
        expr: >
          max by (job, database, queue) (dkv_queue_messages{state="ready"}) > 0
          and max by (job, database, queue) (dkv_queue_listeners) == 0
          and max by (job, database, queue) (dkv_queue_paused) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "No program listens to the queue {{ $labels.queue }} of {{ $labels.database }}, where {{ $value }} messages are ready"
