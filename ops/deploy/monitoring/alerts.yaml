# Alerts for Prometheus. Each has a section in docs/operate/runbooks.md, and a case in tests/monitoring.
#
# The rules need no particular job name. If one Prometheus watches several clusters, give the targets of each a
# label "cluster", as prometheus.yaml does.
groups:
  # For operators: these need /metrics on each node's ops port.
  - name: flotilla-platform
    rules:
      - alert: FlotillaClusterDown
        expr: |
          group by (cluster) (last_over_time(flotilla_node_info[1d]))
          unless group by (cluster) (flotilla_node_info)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Prometheus cannot scrape any node of the cluster.
          description: The cluster is down, or cannot be reached. No other alert about it can fire meanwhile.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaclusterdown

      # The second line also finds a node that service discovery has dropped.
      - alert: FlotillaNodeDown
        expr: |
          group by (cluster, node_name) (last_over_time(flotilla_node_info[1d]) and on (cluster, job, instance) up == 0)
          or group by (cluster, node_name) (flotilla_cluster_node_dead == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.node_name }} is down.
          description: Prometheus cannot scrape it, or the other nodes list it as dead. The loss of another node may cost shards their quorum.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillanodedown

      - alert: FlotillaNodeNotReady
        expr: flotilla_node_ready == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} is running but not ready.
          description: Its /readyz gives the reason.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillanodenotready

      - alert: FlotillaNodeRestarting
        expr: |
          changes(process_start_time_seconds[30m]) >= 3
          and on (cluster, job, instance) last_over_time(flotilla_node_info[30m])
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} keeps restarting.
          description: It has started {{ $value }} times in 30 minutes.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillanoderestarting

      # Every node lists all shards, so this also fires if all replicas of a shard are down.
      - alert: FlotillaShardHasNoLeader
        expr: |
          group by (cluster, shard) (flotilla_cluster_shard_live_voters)
          unless group by (cluster, shard) (flotilla_shard_has_leader == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Shard {{ $labels.shard }} has no leader.
          description: Its namespaces reject writes and linearizable reads.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillashardhasnoleader

      - alert: FlotillaShardHalted
        expr: group by (cluster, shard, index, namespace_id, operation) (flotilla_shard_halted == 1)
        labels:
          severity: critical
        annotations:
          summary: Shard {{ $labels.shard }} cannot apply entry {{ $labels.index }}.
          description: Operation {{ $labels.operation }} in namespace ID {{ $labels.namespace_id }} has halted a replica. The data is intact. Install a fixed binary, or quarantine the namespace.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillashardhalted

      - alert: FlotillaNamespaceQuarantined
        expr: max by (cluster, shard) (flotilla_shard_quarantined_namespaces) > 0
        labels:
          severity: warning
        annotations:
          summary: Shard {{ $labels.shard }} has a quarantined namespace.
          description: The namespace rejects all calls. Install a fixed binary, and then release it.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillanamespacequarantined

      - alert: FlotillaShardsUnderReplicated
        expr: max by (cluster) (flotilla_placement_under_replicated_shards) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Shards have fewer voters than they should.
          description: Placement has not repaired {{ $value }} shard(s).
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillashardsunderreplicated

      # One change of leader counts twice, on the former leader and on the new one.
      - alert: FlotillaLeaderChangesOften
        expr: sum by (cluster, shard) (changes(flotilla_shard_is_leader[10m])) > 4
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: The leader of shard {{ $labels.shard }} keeps changing.
          description: Writes wait during each election.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaleaderchangesoften

      - alert: FlotillaReplicaBehind
        expr: |
          flotilla_shard_applied_index
          < on (cluster, shard) group_left () max by (cluster, shard) (flotilla_shard_applied_index offset 5m)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The replica of shard {{ $labels.shard }} on {{ $labels.instance }} is more than five minutes behind.
          description: Its serializable reads and watches are stale, and it cannot take over quickly.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillareplicabehind

      - alert: FlotillaReplicasDiffer
        expr: group by (cluster, shard) (flotilla_shard_history_differs == 1 or flotilla_shard_rows_differ == 1)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The replicas of shard {{ $labels.shard }} have different histories or rows.
          description: If no quorum agrees on a history, the shard rejects writes and linearizable reads. If only rows differ, reads can return wrong values.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillareplicasdiffer

      - alert: FlotillaReplicaDamaged
        expr: flotilla_damaged_replicas > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} has damaged replicas that have not been replaced.
          description: There are {{ $value }} damaged replica(s). They do not vote, and are waiting for a healthy quorum of other nodes.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillareplicadamaged

      - alert: FlotillaStoreDamaged
        expr: flotilla_store_damaged > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} has a damaged store that has not been rebuilt.
          description: The node rebuilds it once each of its shards has a verified quorum on other nodes.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillastoredamaged

      - alert: FlotillaReplicaSetAside
        expr: flotilla_set_aside_replicas > 0
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} has set aside a replica that differs from the others.
          description: Either its rows are corrupt, or acknowledged writes are missing from the cluster. Export the replica to compare.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillareplicasetaside

      - alert: FlotillaPlacementStalled
        expr: time() - max by (cluster) (flotilla_placement_last_loop_timestamp_seconds) > 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Placement has not checked the cluster for ten minutes.
          description: Replicas of dead nodes are not replaced, and the count of under-replicated shards is stale.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaplacementstalled

      - alert: FlotillaVersionsDiffer
        expr: count by (cluster) (group by (cluster, version) (flotilla_node_info)) > 1
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: Nodes have run different versions for six hours.
          description: There are {{ $value }} versions. The cluster keeps the feature level of the oldest.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaversionsdiffer

      # The nodes vote, because a region that is cut off reports all other regions as down.
      - alert: FlotillaRegionDown
        expr: avg by (cluster, region_name) (flotilla_cluster_region_up) <= 0.5
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: A region is down or cut off.
          description: No node in region {{ $labels.region_name }} is reachable. Another failure could cause an outage.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaregiondown

      # A cluster in a single region does not expect to survive its loss.
      - alert: FlotillaRegionLossNotSurvivable
        expr: |
          max by (cluster, region_name) (flotilla_cluster_region_loss_survivable) == 0
          and on (cluster) count by (cluster) (group by (cluster, region_name) (flotilla_cluster_region_up)) > 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The cluster would not survive the loss of a region.
          description: Some shards would be unavailable without region {{ $labels.region_name }}.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaregionlossnotsurvivable

      - alert: FlotillaLinkBroken
        expr: max by (cluster, from, to, port) (flotilla_node_link_broken) == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A link between two nodes is broken.
          description: Node {{ $labels.from }} cannot reach the {{ $labels.port }} port of {{ $labels.to }}. A second failure could cause an outage.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillalinkbroken

      - alert: FlotillaClockSkew
        expr: max by (cluster) (flotilla_node_clock_skew_seconds) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The clocks of the nodes differ.
          description: Two of them are {{ $value | humanizeDuration }} apart. Schedules and delayed messages may come early or late.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaclockskew

      - alert: FlotillaDiskNearlyFull
        expr: (flotilla_disk_free_bytes - flotilla_disk_reserve_bytes) / flotilla_disk_size_bytes < 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} is nearly full.
          description: Beyond the reserve, {{ $value | humanizePercentage }} of it is free.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotilladisknearlyfull

      - alert: FlotillaDiskFillingUp
        expr: |
          flotilla_disk_free_bytes / flotilla_disk_size_bytes < 0.4
          and predict_linear(flotilla_disk_free_bytes[6h], 24 * 3600) < flotilla_disk_reserve_bytes
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within a day.
          description: It has {{ $value | humanizePercentage }} free, and the trend of the last six hours reaches the reserve.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotilladiskfillingup

      - alert: FlotillaNodeReadOnly
        expr: flotilla_node_read_only == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} rejects writes because its disk is full.
          description: Other nodes lead its shards while they have space, but they store the same data.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillanodereadonly

      - alert: FlotillaFileDescriptorsLow
        expr: |
          process_open_fds / process_max_fds > 0.8
          and on (cluster, job, instance) flotilla_node_info
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} is running out of file descriptors.
          description: It uses {{ $value | humanizePercentage }} of its limit.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillafiledescriptorslow

      # Three weeks, so that a tool that renews certificates 30 days ahead can act first.
      - alert: FlotillaCertificateExpiresSoon
        expr: min without (port) (flotilla_node_certificate_end_timestamp_seconds) - time() < 21 * 86400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A certificate of {{ $labels.instance }} expires within three weeks.
          description: The certificate, or its CA, has {{ $value | humanizeDuration }} left.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillacertificateexpiressoon

      - alert: FlotillaCertificateExpiresNow
        expr: min without (port) (flotilla_node_certificate_end_timestamp_seconds) - time() < 3 * 86400
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A certificate of {{ $labels.instance }} expires within three days, or has expired.
          description: Nodes and callers reject a node whose certificate has expired.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillacertificateexpiresnow

      - alert: FlotillaPushDelayed
        expr: sum by (cluster, reason) (rate(flotilla_push_postponed_total{reason!="tenant_limit"}[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The cluster is delaying push deliveries ({{ $labels.reason }}).
          description: No node can send the requests, or the sending nodes are short of capacity.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillapushdelayed

      - alert: FlotillaBackupTooOld
        expr: |
          min by (cluster) (flotilla_backup_age_seconds)
          > 2 * max by (cluster) (flotilla_backup_interval_seconds) + 600
        for: 30m
        labels:
          severity: critical
        annotations:
          summary: The cluster has no recent backup.
          description: Some or all namespaces have not been backed up for twice --backup-every.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillabackuptooold

      - alert: FlotillaBackupsAbsent
        expr: |
          group by (cluster) (flotilla_node_info)
          unless group by (cluster) (flotilla_backup_age_seconds)
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: No node is taking cluster backups.
          description: The node that leads the system shard runs without --backup-to.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillabackupsabsent

      # The window spans two hourly backups. The wait is longer than the window, so a brief failure does not fire.
      - alert: FlotillaBackupsFailing
        expr: sum by (cluster) (increase(flotilla_backup_failures_total[70m])) > 0
        for: 90m
        labels:
          severity: warning
        annotations:
          summary: Backups keep failing, or are incomplete.
          description: The log of the node that leads the system shard has the reasons.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillabackupsfailing

      # Rejections and deadlines do not count: a tenant can cause those at will. Nor do a few errors in an idle cluster.
      - alert: FlotillaErrorRateHigh
        expr: |
          (sum by (cluster) (
            rate(flotilla_gateway_request_duration_seconds_count{code=~"internal|unavailable|unknown|data_loss"}[5m])
            or rate(flotilla_gateway_operation_duration_seconds_count{code=~"internal|unavailable|unknown|data_loss"}[5m])
            or rate(flotilla_etcd_request_duration_seconds_count{code=~"Internal|Unavailable|Unknown|DataLoss"}[5m])
          ) > 0.1)
          / sum by (cluster) (
            rate(flotilla_gateway_request_duration_seconds_count[5m])
            or rate(flotilla_gateway_operation_duration_seconds_count[5m])
            or rate(flotilla_etcd_request_duration_seconds_count[5m])
          ) > 0.05
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: Many calls are failing with server errors.
          description: The error rate is {{ $value | humanizePercentage }}.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaerrorratehigh

      - alert: FlotillaRaftLogSlow
        expr: histogram_quantile(0.99, sum without (shard) (rate(flotilla_shard_log_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Writes that {{ $labels.instance }} leads are slow to commit.
          description: The 99th percentile is {{ $value | humanizeDuration }}. A disk or the network between nodes is slow.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaraftlogslow

      - alert: FlotillaShardOverloaded
        expr: max by (cluster, shard) (rate(flotilla_shard_apply_seconds_sum[5m])) > 0.8
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Shard {{ $labels.shard }} is close to its write capacity.
          description: A replica is busy {{ $value | humanizePercentage }} of the time.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillashardoverloaded

      - alert: FlotillaStoreStalls
        expr: |
          increase(flotilla_store_write_stalls_total[10m]) > 0
          or increase(flotilla_store_flush_failures_total[10m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The store of {{ $labels.instance }} cannot write to its disk fast enough.
          description: Writes wait for flushes or LSM compactions, or flushes fail.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillastorestalls

      - alert: FlotillaLeasesEndLate
        expr: histogram_quantile(0.9, rate(flotilla_lease_end_delay_seconds_bucket[5m])) > 2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Leases expire late on the shards that {{ $labels.instance }} leads.
          description: One in ten is {{ $value | humanizeDuration }} late or more, so locks and leaderships of dead clients are released late.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaleasesendlate

  # For tenants: these need /v1/metrics. They take the maximum over targets, because every node returns the same metrics.
  - name: flotilla-tenant
    rules:
      # Dead letter queues are left out: their messages are meant to wait. Paused queues are included, so that no pause is forgotten.
      - alert: FlotillaQueueMessagesOld
        expr: |
          max by (cluster, tenant, ns, queue) (flotilla_queue_oldest_ready_age_seconds{queue!~".*/dead"}) > 900
          unless on (cluster, tenant, ns, queue)
          label_replace(
            group by (cluster, tenant, ns, dead_letter_queue) (flotilla_queue_dead_letter_queue_info),
            "queue", "$1", "dead_letter_queue", "(?s)(.*)"
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Messages wait too long in queue {{ $labels.tenant }}/{{ $labels.ns }}/{{ $labels.queue }}.
          description: The oldest ready message has waited for {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaqueuemessagesold

      # An empty queue without settings is forgotten, while its dead letters stay in NAME/dead.
      - alert: FlotillaQueueHasDeadLetters
        expr: |
          max by (cluster, tenant, ns, queue) (
            flotilla_queue_dead_letters > 0
            or label_replace(flotilla_queue_backlog_messages{queue=~".*/dead"} > 0, "queue", "$1", "queue", "(.*)/dead")
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Queue {{ $labels.tenant }}/{{ $labels.ns }}/{{ $labels.queue }} has dead letters.
          description: It has {{ $value }} dead letter(s).
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaqueuehasdeadletters

      - alert: FlotillaQueueStopped
        expr: max by (cluster, tenant, ns, queue) (flotilla_queue_stopped_groups) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Groups of queue {{ $labels.tenant }}/{{ $labels.ns }}/{{ $labels.queue }} have stopped.
          description: It has {{ $value }} stopped group(s). They deliver nothing until they are resumed.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaqueuestopped

      - alert: FlotillaPushTargetDown
        expr: max by (cluster, tenant, ns, queue) (flotilla_queue_push_target_down) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The push target of queue {{ $labels.tenant }}/{{ $labels.ns }}/{{ $labels.queue }} receives no messages.
          description: It is unavailable or disabled, its credential was revoked, or a restore lost its secrets. The messages stay in the queue.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillapushtargetdown

      # Paused triggers are included, because their backlogs grow too.
      - alert: FlotillaTriggerLagging
        expr: max by (cluster, tenant, ns, trigger) (flotilla_trigger_lag_seconds) > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Trigger {{ $labels.tenant }}/{{ $labels.ns }}/{{ $labels.trigger }} is behind.
          description: It last caught up {{ $value | humanizeDuration }} ago. It loses changes once its backlog is full.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillatriggerlagging

      - alert: FlotillaTriggerOverflowed
        expr: max by (cluster, tenant, ns, trigger) (flotilla_trigger_overflowed) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Trigger {{ $labels.tenant }}/{{ $labels.ns }}/{{ $labels.trigger }} has lost changes.
          description: Its backlog was full. It sends no new changes until someone accepts the gap.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillatriggeroverflowed

      - alert: FlotillaQueueNearlyFull
        expr: max by (cluster, tenant, ns, queue) (sum without (state) (flotilla_queue_messages) / flotilla_queue_messages_max) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Queue {{ $labels.tenant }}/{{ $labels.ns }}/{{ $labels.queue }} is nearly full.
          description: It holds {{ $value | humanizePercentage }} of messages_max. A full queue rejects new messages.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillaqueuenearlyfull

      - alert: FlotillaNamespaceNearLimit
        expr: |
          max by (cluster, tenant, ns, limit) (
            label_replace(flotilla_namespace_keys / flotilla_namespace_keys_max, "limit", "keys_max", "", "")
            or label_replace(flotilla_namespace_stored_bytes / flotilla_namespace_stored_bytes_max, "limit", "stored_bytes_max", "", "")
          ) > 0.8
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Namespace {{ $labels.tenant }}/{{ $labels.ns }} is near its limit {{ $labels.limit }}.
          description: It uses {{ $value | humanizePercentage }}. At the limit, writes that need more are rejected.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillanamespacenearlimit

      - alert: FlotillaTenantNearLimit
        expr: |
          max by (cluster, tenant, limit) (
            label_replace(rate(flotilla_tenant_requests_total[5m]) / flotilla_tenant_requests_per_second_max, "limit", "requests_per_second", "", "")
            or label_replace(
              (rate(flotilla_tenant_request_bytes_total[5m]) + rate(flotilla_tenant_answer_bytes_total[5m])) / flotilla_tenant_bytes_per_second_max,
              "limit", "bytes_per_second", "", ""
            )
            or label_replace(flotilla_tenant_namespaces / flotilla_tenant_namespaces_max, "limit", "namespaces_max", "", "")
          ) > 0.8
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Tenant {{ $labels.tenant }} is near its limit {{ $labels.limit }}.
          description: It uses {{ $value | humanizePercentage }}. Requests beyond the limit are rejected.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillatenantnearlimit

      - alert: FlotillaTenantMetricsIncomplete
        expr: max by (cluster, tenant, reason) (flotilla_tenant_metrics_incomplete) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The metrics of tenant {{ $labels.tenant }} are incomplete ({{ $labels.reason }}).
          description: No alert can fire for the namespaces and queues that are left out.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillatenantmetricsincomplete

      - alert: FlotillaTenantMetricsDown
        expr: |
          group by (cluster, tenant) (last_over_time(flotilla_tenant_metrics_incomplete[1d]))
          unless group by (cluster, tenant) (flotilla_tenant_metrics_incomplete)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Prometheus cannot scrape the metrics of tenant {{ $labels.tenant }}.
          description: No other alert about the tenant can fire, and autoscalers that query Prometheus see no queues.
          runbook_url: https://github.com/flotillakv/flotilla/blob/main/docs/operate/runbooks.md#flotillatenantmetricsdown
