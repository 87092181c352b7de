/** A deliberate break of the last release's interface. CHANGELOG.md has its upgrade step. */
interface Break {
  /** Matches lines of the comparers. interface.process.ts fails if it matches none. */
  readonly change: RegExp
  /** What users gain. */
  readonly reason: string
}

/** The only differences from the last release that interface.process.ts accepts. Each release begins with an empty list. */
export const BREAKS: readonly Break[] = [
  {
    change:
      /^settings\.server\.allowed_origins\[\]: pattern (\S+)\[a-z\]\[a-z(\S+) is now \1\[a-zA-Z\]\[a-zA-Z\2$/,
    reason:
      'The schema now shows that a scheme may have capitals. The setting takes the same values.',
  },
  {
    change: / --forwarded-for: default append is now missing$/,
    reason: 'A visitor cannot choose the address that a backend sees.',
  },
  {
    change:
      /^raft-nginx\/client \S+\.paths\[\]\.path: any value vanished; now undefined or string$/,
    reason: "The compiler checks `path` in a site's `paths`.",
  },
  {
    change: /^config-sync push @\/next -m Move: vanished$/,
    reason: "A push without a base needs `--force` to overwrite other people's changes.",
  },
  {
    change: /^deny add \S+ --dry-run: vanished$/,
    reason: '`--dry-run` never stores. A rule that only counts is `--count-only`.',
  },
  {
    change: /^add node2 \S+ --edge: vanished$/,
    reason: '`--edge` always means an edge. A replica is `--replica`.',
  },
  {
    change:
      /^(?:raft-nginx secure|secure list|secure --preview|\w+ \/v1\/cluster\/openings|components\.schemas\.Openings): vanished$/,
    reason: 'The legacy permissions are closed in every cluster, so nothing lists or closes them.',
  },
  {
    change:
      /^(?:GET \/status 200\.openings\.closed|status --json \S+\.openings\.(?:closed|problems\[\]\S*)|status --json \.problems\[\]\.subject|restore .* \.open(?:\[\])?): vanished$/,
    reason: 'A cluster has no open legacy permission to report.',
  },
  {
    change:
      /^(?:settings\.secure: default false is now missing|config check .* \.secure: vanished)$/,
    reason: 'Every cluster is what `secure: true` made it. The setting is ignored.',
  },
  {
    change:
      /^GET \/(?:status 200\.webhook|v1\/webhook 200)\.problems\[\]\.name: "leader" vanished;|^PUT \/v1\/(?:strict|rollouts\/default) 409: vanished$/,
    reason: 'These reported a member before 1.8.0, beside which this release does not write.',
  },
  {
    change:
      /^GET \/v1\/fleet\/self 200\.newerConditions: may now be missing$|^POST \/v1\/cluster\/edge-admission body\.applicants\[\]\.level: is now required$/,
    reason:
      'Only agents use these routes. Those of 1.8.0 do without the first field, and send the second.',
  },
  {
    change: /^scripts\/bench --loads: default all is now missing$/,
    reason: 'The default is the same loads as before. The new load `commands` is not among them.',
  },
]

/** What `promtool check metrics` says of released names. These are gauges of prom-client. */
export const METRIC_COMPLAINTS: readonly string[] = ['handles', 'requests', 'resources'].map(
  name => `nodejs_active_${name}_total non-counter metrics should not have "_total" suffix`,
)
