/**
 * Closes and reopens the insecure legacy permissions for the whole cluster, and tells which are
 * open. The code calls such a permission an "opening". It is something that an earlier release
 * allowed, and that an intruder could use; `platform/openings.ts` lists them.
 *
 * For `raft-nginx secure`, the leader writes an entry `closed/NAME` into the ledger, a small table
 * in Raft's configuration. Every member looks that entry up with `isClosed`. In a new cluster, each
 * node follows its own setting `secure` until the leader has stored that setting in the ledger.
 * Open permissions appear as problems in `raft-nginx status`, on the web page and in the metrics.
 *
 * What must never happen: a permission is open without being reported, or `secure` locks out the
 * person who runs it.
 */
import { z } from 'zod'
import type { Config } from '../../../framework/config/config.ts'
import type { Gather } from '../../../framework/platform/gather/gather.ts'
import type { Query } from '../../../framework/platform/gather/topic.ts'
import type { Ledger } from '../../../framework/platform/ledger.ts'
import {
  type Circumstances,
  CLOSED_PREFIX,
  closedBySetting,
  isClosed,
  OPENING_NAMES,
  OPENINGS,
  type Opening,
  type OpeningName,
  SECURED,
} from '../../../framework/platform/openings.ts'
import {
  type ClusterOpenings,
  type MemberOpenings,
  type OpeningProblem,
  type OwnOpenings,
  ownOpenings,
} from './api-types.ts'

interface OpeningsOptions {
  readonly gather: Gather
  readonly config: Config
  readonly ledger: Ledger
  /** Whether the state machine is the key-value store. */
  readonly hasKeys: boolean
  /** Returns the facts that decide whether a permission matters, such as whether tokens are on. */
  readonly circumstances: () => Circumstances
}

/** The timeout for the `/status` of another member. */
const STATUS_TIMEOUT_MS = 1_500
const memberStatus = z.looseObject({ version: z.string(), openings: ownOpenings.nullish() })

/**
 * The problem of a node with the setting `peer_insecure`. No command can fix it, because the
 * operator must first give the members credentials.
 */
const PEER_INSECURE: OpeningProblem = {
  name: 'peer_insecure',
  risk: 'Whoever reaches the ports of an agent can change the cluster and its data.',
  remedy: 'Replace that setting by peer_tls on every node.',
}

export class Openings {
  readonly #options: OpeningsOptions
  readonly #query: Query<null, Omit<MemberOpenings, 'id'>, never>

  constructor(options: OpeningsOptions) {
    this.#options = options
    // This query fetches the `/status` of each other member. `own` gives the response of this node.
    this.#query = options.gather.topic({
      own: () => ({ openings: this.ownStatus(), failure: null }),
      members: {
        request: () => ({ path: '/status', timeoutMs: STATUS_TIMEOUT_MS, parse: openingsInStatus }),
      },
    })
  }

  /** Returns the legacy permissions that are open and matter on this node. */
  problems(): OpeningProblem[] {
    const { config, ledger } = this.#options
    // The ledger can be written (`isAvailable`) only once every member runs release 1.2.0.
    const when = ledger.isAvailable ? '' : ' once every member runs release 1.2.0'
    const remedy = `Run "sudo raft-nginx secure"${when}; with --preview it says what stops working.`
    const open = OPENING_NAMES.filter(name => !isClosed(ledger, name) && this.#applies(name))
    return [
      ...open.map(name => ({ name, risk: OPENINGS[name].risk, remedy })),
      // `peersOpen` is the value of the setting `peer_insecure`.
      ...(config.peersOpen ? [PEER_INSECURE] : []),
    ]
  }

  /** Returns this node's view, for `/status`. */
  ownStatus(): OwnOpenings {
    const closed = OPENING_NAMES.filter(name => isClosed(this.#options.ledger, name))
    return { closed, problems: this.problems() }
  }

  /**
   * Returns the state of each permission, together with every member's view.
   * @param token the caller's token. It is passed on to the other members if the agents have no
   * credentials of their own.
   */
  async clusterStatus(token: string | null): Promise<ClusterOpenings> {
    const members = await this.#askMembers(token)
    const reported = members.flatMap(({ openings }) => openings?.problems ?? [])
    const openings = OPENING_NAMES.map(name => ({
      name,
      closed: isClosed(this.#options.ledger, name),
      applies: this.#applies(name) || reported.some(problem => problem.name === name),
      risk: OPENINGS[name].risk,
      instead: OPENINGS[name].instead,
    }))
    return { openings, members, obstacle: this.#obstacleAmong(members), notes: this.#notes() }
  }

  /** Returns why the ledger cannot be written now, or null if it can. */
  async whyUnwritable(token: string | null): Promise<string | null> {
    return this.#options.ledger.isAvailable
      ? null
      : this.#obstacleAmong(await this.#askMembers(token))
  }

  /**
   * Closes or opens legacy permissions. Works on the leader only.
   * @returns the names of the permissions whose state has changed
   * @throws WriteFailed | LedgerRefused
   */
  async setClosed(names: readonly OpeningName[], closed: boolean): Promise<OpeningName[]> {
    const { ledger } = this.#options
    await this.storeSetting()
    const changed = names.filter(name => isClosed(ledger, name) !== closed)
    // The entry `SECURED` says that from now on the ledger decides, and no longer each node's
    // setting `secure`.
    await ledger.change([...editsOf(names, closed), { name: SECURED, value: '' }])
    return changed
  }

  /**
   * Stores this node's setting `secure` for the whole cluster, once. Works on the leader only.
   * @throws WriteFailed | LedgerRefused
   */
  async storeSetting(): Promise<void> {
    const { ledger } = this.#options
    // `startsSecure` is the value of the setting, and `closedBySetting` lists the permissions that
    // this value closes.
    if (!ledger.startsSecure || ledger.get(SECURED) !== null || !ledger.isAvailable) return
    // With `ifValue: null`, the write succeeds only if the entry does not exist yet.
    const onlyOnce = { name: SECURED, value: '', ifValue: null }
    await ledger.change([...editsOf(closedBySetting(ledger.startsSecure), true), onlyOnce])
  }

  /** Whether a permission has any effect on this node, given its settings and circumstances. */
  #applies(name: OpeningName): boolean {
    const { config, ledger, circumstances } = this.#options
    const opening: Opening = OPENINGS[name]
    return opening.applies(config, ledger, circumstances())
  }

  async #askMembers(token: string | null): Promise<MemberOpenings[]> {
    const { responses } = await this.#query(null, { token })
    // If a member has not responded, `silence` has the reason.
    return responses.map(({ nodes: [id = ''], value, silence }) =>
      silence === null ? { id, ...value } : { id, openings: null, failure: silence.detail },
    )
  }

  /**
   * Returns why the ledger cannot be written, or null if it can. The ledger becomes available once
   * all members run release 1.2.0, so the text names the members that are older or do not respond.
   */
  #obstacleAmong(members: readonly MemberOpenings[]): string | null {
    if (this.#options.ledger.isAvailable) return null
    const causes = members.flatMap(({ id, failure }) => (failure ? [`${id}: ${failure}`] : []))
    return causes.length === 0
      ? 'the leader has not yet heard that every member runs release 1.2.0; try again in a moment'
      : `every member must run release 1.2.0, since an older one would stay open (${causes.join('; ')}). Upgrade, start or remove these members first`
  }

  /** Returns the risks that remain even when all permissions are closed. */
  #notes(): string[] {
    const { config, hasKeys, circumstances } = this.#options
    const notes: string[] = []
    const { hasTokens, hasMachines } = circumstances()
    if (hasKeys && !hasTokens) {
      const machines = hasMachines ? ', and uses the state machines below /fsm/' : ''
      notes.push(
        `Whoever reaches a client port reads and writes keys${machines}. To require tokens: sudo raft-nginx acl bootstrap`,
      )
    }
    if (!hasKeys) {
      notes.push(
        'Whoever reaches a client port or the port of an agent can use the routes below /fsm/: restrict both',
      )
    }
    if (config.peers?.kind === 'secret') {
      notes.push(
        'With peer_secret_file every host that has the secret can act as a voter: only peer_tls has roles',
      )
    }
    return notes
  }
}

/** Returns the ledger edits that close or open permissions. A null value deletes the entry. */
function editsOf(names: readonly OpeningName[], closed: boolean) {
  return names.map(name => ({ name: CLOSED_PREFIX + name, value: closed ? '' : null }))
}

function openingsInStatus(json: unknown): Omit<MemberOpenings, 'id'> {
  const { version, openings = null } = memberStatus.parse(json)
  return { openings, failure: openings === null ? `it runs ${version}` : null }
}
