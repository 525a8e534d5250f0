# Groups Flotilla's alerts, and suppresses those that only follow from another alert.
# No notification is sent until you fill in the receivers.
route:
  receiver: ticket
  group_by: [job, alertname]
  routes:
    - matchers: ['severity="critical"']
      receiver: page

receivers:
  - name: page
  - name: ticket

inhibit_rules:
  - source_matchers: ['alertname="FlotillaClusterDown"']
    target_matchers: ['alertname=~"FlotillaNodeDown|FlotillaRequestsFail"']
    equal: [job]
  - source_matchers: ['alertname="FlotillaRangesDown"', 'severity="critical"']
    target_matchers: ['alertname=~"FlotillaRequestsFail|FlotillaRequestsSlow|FlotillaTransactionStuck|FlotillaNodeNotReady|FlotillaMajorityAtRisk|FlotillaRangesShort"']
    equal: [job]
  - source_matchers: ['alertname="FlotillaMajorityAtRisk"']
    target_matchers: ['alertname="FlotillaRangesShort"']
    equal: [job]
  - source_matchers: ['alertname="FlotillaDiskFull"']
    target_matchers: ['alertname=~"FlotillaDiskFillsUp|FlotillaCheckpointsBehind"']
    equal: [job, instance]
  - source_matchers: ['alertname=~"Flotilla.*"', 'severity="critical"']
    target_matchers: ['severity="warning"']
    equal: [alertname, job, instance, certificate, repository]
