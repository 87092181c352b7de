/** Asks the members about the rules on their gateways, and passes on the order to compile. */
import { z } from 'zod'
import type { OwnServer } from '../../compiler/operator/own-servers.ts'
import {
  COMPILE_PATH,
  type GatewayReport,
  gatewayReport,
  type MemberRules,
  memberRules,
} from '../../model/gateways/report.ts'
import { FINDINGS_PATH, type MemberFindings, memberFindings } from '../../model/rules/findings.ts'
import { serving } from '../../model/traffic/problems.ts'
import type { MemberStatus } from '../../node/node-api.ts'
import type { Clock } from '../../os/clock.ts'
import type { AgentAddress, SendToAgent } from '../../platform/agent-client.ts'
import {
  askOne,
  type MemberFailed,
  type Members,
  type Survey,
} from '../../platform/gather/members.ts'
import { edgeAddress } from '../../platform/gather/tree.ts'
import type { EdgeGateways } from './edge-gateways.ts'

export interface LocalGateway {
  report(): GatewayReport
  /** Log index of the last write of rules that this node has applied. */
  latestIndex(): Promise<number>
  /** The id of the staged change, if there is one. */
  rollout?(): number | undefined
  /** Resolves when nginx runs that index, when it cannot, or when the signal aborts. */
  compile(index: number, signal: AbortSignal): Promise<unknown>
  /** Lets the compiler read nginx's configuration now. */
  findings(index: number, signal: AbortSignal): Promise<Omit<MemberFindings, 'node'>>
  /** Likewise. A string says why they are not known. */
  ownServers(signal: AbortSignal): Promise<readonly OwnServer[] | string>
}

/** An edge cannot tell a member that is down from a broken way to it. */
const NOT_REACHED = 'not known here, because this edge does not reach it'

export interface GatewaysOptions extends Members {
  readonly local: LocalGateway
  readonly clock: Pick<Clock, 'now'>
  readonly edges: EdgeGateways
  groupsOf?(node: string): string[]
  isEdge?(node: string): boolean
  readonly sendToEdge?: SendToAgent
}

export interface Order {
  readonly index: number
  readonly timeoutMs: number
  readonly token: string | null
  readonly signal: AbortSignal
}

export type MemberSites = MemberRules & { readonly sitesWithErrors?: readonly string[] | undefined }

type Result = Omit<MemberRules, 'node'>

const REPORT_MS = 1_500
const LOST_MS = 300
/** A member that was left out is asked again after this time, while nobody waits for it. */
const RECHECK_MS = 2_000

const TOO_OLD: Result = { rules: null, failure: 'it runs a version before 1.2: upgrade it' }
const servingOfMember = z.object({ serving: serving.pick({ sitesWithErrors: true }).nullish() })
const statusOfMember = z.object({ rules: gatewayReport.nullish() })

/** `token` is a client's. Only agents that do not authenticate each other ask for it. */
export class Gateways {
  readonly local: LocalGateway
  readonly edges: EdgeGateways
  readonly #options: GatewaysOptions
  /** By member: whether a change reaches its nginx by a reload only. */
  readonly #known = new Map<string, { readonly needsReload: boolean; readonly at: number }>()

  constructor(options: GatewaysOptions) {
    this.#options = options
    this.local = options.local
    this.edges = options.edges
  }

  async all(token: string | null): Promise<MemberRules[]> {
    const survey = this.#survey(token)
    const results = this.#reachable().map(async member => ({
      ...this.#named(member.id),
      ...(await askOne(this.#options, member, survey)),
    }))
    return Promise.all(results)
  }

  /**
   * As `all`, but a member to which this one has lost its link gets little time.
   * @param ownErrors the sites that answer errors on this gateway
   */
  async promptly(token: string | null, ownErrors: readonly string[]): Promise<MemberSites[]> {
    const { links } = this.#options.node.status()
    const ofRules = this.#survey(token)
    const survey: Survey<Omit<MemberSites, 'node'>> = {
      ...ofRules,
      parse: json => ({ ...ofRules.parse(json), ...servingOfMember.parse(json).serving }),
      own: () => ({ rules: this.local.report(), failure: '', sitesWithErrors: ownErrors }),
    }
    const results = this.#reachable().map(async member => {
      const isLost = links.some(({ peer, lastError }) => peer === member.id && lastError !== null)
      const question = isLost ? { ...survey, timeoutMs: LOST_MS } : survey
      return { ...this.#named(member.id), ...(await askOne(this.#options, member, question)) }
    })
    return Promise.all(results)
  }

  /**
   * This member, and the others whose nginx has no shared memory. Every command that changes rules asks this, so it does not
   * wait for members that are known to have memory, or to be down.
   */
  async withoutMemory(token: string | null): Promise<MemberRules[]> {
    const { id, members, links } = this.#options.node.status()
    const own = () => ({ ...this.#named(id), rules: this.local.report(), failure: '' })
    if (this.#options.isEdge?.(id)) return [own()]
    for (const name of this.#known.keys()) {
      if (!members.some(member => member.id === name)) this.#known.delete(name)
    }
    const results = this.#reachable().map(async member => {
      if (member.id === id) return own()
      const link = links.find(({ peer }) => peer === member.id)
      const result = await this.#ifWithoutMemory(member, link?.lastError ?? null, token)
      return result === null ? [] : { ...this.#named(member.id), ...result }
    })
    return (await Promise.all(results)).flat()
  }

  /** Null if there is no such member or edge. */
  async compile(node: string, order: Order): Promise<MemberRules | null> {
    const { index, timeoutMs, token, signal } = order
    const member = this.#find(node)
    if (member === undefined) return null
    const result = await askOne<Result>(member.way, member.to, {
      method: 'POST',
      path: COMPILE_PATH,
      body: { index, timeoutMs },
      token,
      timeoutMs: timeoutMs + REPORT_MS,
      parse: memberRules.parse,
      own: async () => {
        await this.local.compile(index, signal)
        return { rules: this.local.report(), failure: '' }
      },
      failed: failure => (failure.status === 404 ? TOO_OLD : failed(failure)),
    })
    return { ...result, node }
  }

  /** Null if there is no such member or edge. */
  async findings(node: string, order: Order): Promise<MemberFindings | null> {
    const { index, timeoutMs, token, signal } = order
    const member = this.#find(node)
    if (member === undefined) return null
    const result = await askOne<Omit<MemberFindings, 'node'>>(member.way, member.to, {
      path: `${FINDINGS_PATH}?index=${index}`,
      token,
      timeoutMs: timeoutMs + REPORT_MS,
      parse: memberFindings.parse,
      own: () => this.local.findings(index, signal),
      failed(error) {
        const { failure } = error.status === 404 ? TOO_OLD : failed(error)
        return { findings: null, failure, lack: failure, isReloading: false }
      },
    })
    return { ...result, node }
  }

  /** This node, and the members that are gateways. An edge reaches no read replica. */
  #reachable(): readonly MemberStatus[] {
    const { id, members } = this.#options.node.status()
    const asked = members.filter(member => member.id === id || !member.withoutNginx)
    return this.#options.isEdge?.(id) ? asked.filter(({ role }) => role !== 'edge') : asked
  }

  #find(name: string): { way: Members; to: AgentAddress & { id: string } } | undefined {
    const { node, isEdge, sendToEdge: send } = this.#options
    const member = node.status().members.find(({ id }) => id === name)
    if (member !== undefined) return { way: this.#options, to: member }
    return send && isEdge?.(name) ? { way: { node, send }, to: edgeAddress(name) } : undefined
  }

  #named(node: string): Pick<MemberRules, 'node' | 'groups'> {
    const groups = this.#options.groupsOf?.(node) ?? []
    return groups.length === 0 ? { node } : { node, groups }
  }

  async #ifWithoutMemory(
    member: MemberStatus,
    linkError: string | null,
    token: string | null,
  ): Promise<Result | null> {
    const known = this.#known.get(member.id)
    if (linkError !== null) {
      // It may come back with other settings.
      if (!known?.needsReload) this.#known.delete(member.id)
      return known?.needsReload ? failed({ message: linkError, status: null }) : null
    }
    if (known?.needsReload === false) {
      if (this.#options.clock.now() - known.at < RECHECK_MS) return null
      this.#note(member.id, false)
      void this.#learn(member, token)
      return null
    }
    const result = await this.#learn(member, token)
    return this.#known.get(member.id)?.needsReload ? result : null
  }

  async #learn(member: MemberStatus, token: string | null): Promise<Result> {
    const askedAt = this.#options.clock.now()
    const result = await askOne(this.#options, member, this.#survey(token))
    const { rules } = result
    const hangs = this.#options.clock.now() - askedAt > REPORT_MS / 2
    if (rules !== null) this.#note(member.id, rules.hasNginx && !rules.hasMemory)
    else if (result === TOO_OLD || (hangs && !this.#known.has(member.id)))
      this.#note(member.id, false)
    return result
  }

  #note(id: string, needsReload: boolean): void {
    this.#known.set(id, { needsReload, at: this.#options.clock.now() })
  }

  #survey(token: string | null): Survey<Result> {
    return {
      path: '/status',
      token,
      timeoutMs: REPORT_MS,
      parse(json) {
        const { rules } = statusOfMember.parse(json)
        return rules ? { rules, failure: '' } : TOO_OLD
      },
      own: () => ({ rules: this.local.report(), failure: '' }),
      failed: error =>
        error.status === null && this.#options.node.status().edge
          ? { rules: null, failure: NOT_REACHED }
          : failed(error),
    }
  }
}

function failed({ status, message }: Pick<MemberFailed, 'status' | 'message'>): Result {
  const failure =
    status === null
      ? `its agent is down (${message}): start it`
      : `its agent responds with ${status}: ${message}`
  return { rules: null, failure }
}
