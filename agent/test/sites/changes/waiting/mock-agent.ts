/** An agent that accepts every write, and reports its gateways as a `State` says. For sites it uses the real leader's code. */

import { RULE_KINDS } from '../../../../src/main/rule-kinds.ts'
import { siteHealth } from '../../../../src/sites/model/health/site.ts'
import type { SiteInfo } from '../../../../src/sites/model/sites/api-types.ts'
import { siteGateways } from '../../../../src/sites/model/sites/gateways.ts'
import type { Site, SiteSpec } from '../../../../src/sites/model/sites/site.ts'
import { awaitActivation } from '../../../../src/sites/site/activation.ts'
import type { Sites, Survey } from '../../../../src/sites/site/sites.ts'
import type { Seen } from '../../../cli/harness.ts'
import { type Gateway, INDEX, type State } from './states.ts'

const SITE = 'shop.example'
const STORED_SITE = { redirect: 'https://a.example', tls: 'off', group: 'eu' } as SiteSpec
const TARGET = { site: SITE, index: INDEX, reloadIndex: INDEX }
const GROUP = { kind: 'group', id: 'eu', rule: { select: { region: 'eu' } }, index: 1 }
const LABELS = { kind: 'gateway', id: 'n1', rule: { labels: { region: 'eu' } }, index: 1 }
const STAGED_REMOVAL = {
  name: SITE,
  result: 'removed',
  changes: [],
  warnings: [],
  before: STORED_SITE,
  site: null,
  lacking: [],
  rollout: 1,
}

/** The leader's description of the requested changes. */
function plannedIn(body: string, isNew: boolean): object[] {
  const { changes } = JSON.parse(body) as { changes: { kind: string; id: string; rule: object }[] }
  return changes.map(({ kind, id, rule }) => {
    const after = RULE_KINDS.find(({ name }) => name === kind)?.schema.parse(rule)
    return { kind, id, action: isNew ? 'add' : 'none', before: isNew ? null : after, after }
  })
}

export class MockAgent {
  readonly #state: State
  readonly #startedAt = performance.now()
  #rolloutState = 'running'

  constructor(state: State) {
    this.#state = state
  }

  /** Undefined: 404. */
  async respond({ line, body, headers }: Seen): Promise<object | undefined> {
    const [method, target = ''] = line.split(' ')
    const { pathname, searchParams: query } = new URL(target, 'http://agent')
    const route = `${method} ${pathname}`
    if (route === 'GET /v1/rules') return this.#rules(query.get('kind'))
    const isStaged = 'x-raft-staging' in headers
    if (isStaged) this.#rolloutState = 'completed'
    if (route === 'POST /v1/rules') {
      const written = body.includes('192.0.2.99') ? 0 : 1
      const changes = plannedIn(body, written === 1)
      return {
        written,
        removed: 0,
        unchanged: 1 - written,
        changes,
        ...(isStaged && { rollout: 1 }),
      }
    }
    if (route === 'POST /v1/rules/preview') return { written: 1, removed: 0, unchanged: 0 }
    if (route === 'GET /v1/cluster/members') return { members: [{ id: 'n1' }, { id: 'n2' }] }
    switch (route) {
      case 'GET /v1/edges':
        return { edges: [] }
      case 'GET /v1/rules/gateways':
        return this.#fleet(query)
      case 'GET /v1/rules/findings':
        return this.#findings(query.get('node') ?? 'n1')
      case 'POST /v1/pools/register':
        return {}
      case 'GET /v1/sites':
        return { sites: [this.#site()], total: 1 }
      case `GET /v1/sites/${SITE}`:
        return this.#site()
      case `PUT /v1/sites/${SITE}`:
        return this.#writeSite(STORED_SITE)
      case `DELETE /v1/sites/${SITE}`:
        return isStaged ? STAGED_REMOVAL : this.#writeSite(null)
      case 'GET /v1/rollouts':
        return { rollouts: [this.#rollout()], default: { staged: false, seconds: 60 } }
      case 'POST /v1/rollouts/promote':
        this.#rolloutState = 'completed'
        return this.#rollout()
      case 'POST /v1/rollouts/abort':
        this.#rolloutState = 'withdrawn'
        return this.#rollout()
      default:
        return undefined
    }
  }

  #gateways(): readonly Gateway[] {
    return this.#state((performance.now() - this.#startedAt) / 1000)
  }

  #survey(): Survey['reports'] {
    const all = this.#gateways()
    return {
      gateways: all.filter(({ isEdge }) => !isEdge),
      edges: all.flatMap(({ node, isEdge, ...rest }) => (isEdge ? { nodes: [node], ...rest } : [])),
    }
  }

  #rules(kind: string | null): object {
    const site = { kind: 'site', id: SITE, rule: STORED_SITE, index: 1 }
    const stored = [GROUP, LABELS, site]
    const rules = stored.filter(rule => kind === null || rule.kind === kind)
    const isStopped = this.#gateways()[0]?.rules?.isExpected === false
    const nginx = isStopped
      ? { state: 'failed', detail: 'nginx does not answer' }
      : { state: 'current', detail: '' }
    return { rules, total: rules.length, counts: {}, faults: [], nginx }
  }

  #fleet(query: URLSearchParams): object {
    const { gateways: members, edges } = this.#survey()
    const gateways = members.filter(
      ({ node, rules }) => !query.has('only') || node === 'n1' || !rules?.hasMemory,
    )
    return {
      node: 'n1',
      index: INDEX,
      gateways,
      ...(edges.length > 0 && { hasEdges: true }),
      ...(edges.length > 0 && query.has('with') && { edges }),
    }
  }

  #findings(node: string): object {
    const { rules, failure = '' } = this.#gateways().find(each => each.node === node) ?? {}
    if (!rules) return { node, findings: null, failure, lack: failure, isReloading: false }
    const isLoaded = !rules.isExpected || rules.reloaded === INDEX
    const lack = isLoaded ? '' : rules.problem || rules.waiting || 'nginx is not reloaded yet'
    const isReloading = lack === 'a reload follows shortly'
    return { node, findings: [], failure, lack, isReloading }
  }

  #rollout(): object {
    return {
      id: 1,
      of: 'rules',
      state: this.#rolloutState,
      reason: 'by hand',
      stage: 1,
      stages: [1, 2],
      gateways: ['n2'],
      needsReload: true,
      progress: null,
    }
  }

  #site(): SiteInfo {
    const receipt = { ...TARGET, versions: [STORED_SITE] }
    const parts = {
      pools: [],
      certificate: { state: 'off', source: 'off', summary: 'none' },
      gateways: {
        ...siteGateways(receipt, this.#survey()),
        group: 'eu',
      },
    } as unknown as SiteInfo
    const site = { ...parts, name: SITE, names: [SITE], summary: 'redirects', index: INDEX }
    const { state, problems } = siteHealth({ ...site, site: {}, isClosed: false, faults: [] })
    return { ...site, state, problems, spec: STORED_SITE }
  }

  async #writeSite(spec: SiteSpec | null): Promise<object> {
    const sites = {
      book: { index: INDEX },
      survey: async () => ({ reports: this.#survey() }),
      requestReloads: async () => {},
      infoOf: () => this.#site(),
      requiredIndexes: () => TARGET,
    } as unknown as Sites
    const request = { api: { closing: { aborted: false } }, head: { token: null } } as never
    const written = { name: SITE, spec, old: STORED_SITE as Site }
    const activation = await awaitActivation(sites, request, written, Promise.resolve(new Map()))
    const result = spec === null ? 'removed' : 'changed'
    return { name: SITE, result, changes: [], warnings: [], before: STORED_SITE, ...activation }
  }
}
