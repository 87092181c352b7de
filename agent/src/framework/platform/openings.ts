/**
 * Openings: rights that programs written for an earlier release may rely on, and that an intruder could use. Each is open
 * until `raft-nginx secure` closes it for the whole cluster. The names are stored data.
 */

import { clusterClock } from '../../shared/os/cluster-clock.ts'
import { hasTokenWithoutRole } from './join-records.ts'
import type { Ledger } from './ledger.ts'

/** The settings of a node that decide whether an opening matters. */
interface Settings {
  readonly peers: { readonly kind: 'certificates' | 'secret' } | null
  readonly structure: { readonly enabled: boolean; readonly gatewayAccess: boolean }
}

/** What decides, besides settings and ledger, whether an opening matters. */
export interface Circumstances {
  /** Whether requests need tokens. */
  readonly hasTokens: boolean
  /** Whether a state machine is deployed. */
  readonly hasMachines: boolean
  /** Whether a member is a read replica. */
  readonly hasReplicas: boolean
  /** Whether certificates follow a key that may be written without a token. */
  readonly followsOpenKey: boolean
  /** Whether other hosts can connect to the agent's own port. */
  readonly isReachable: boolean
}

export interface Opening {
  /** Who can do what while it is open: one sentence. */
  readonly risk: string
  /** What stops working once it is closed, and what to use then. */
  readonly instead: string
  /** A plain `init` closes it too. */
  readonly isBasic?: true
  /** Whether it matters to a node with this configuration. It is closed like the others even if it does not. */
  readonly applies: (
    config: Settings,
    ledger: Pick<Ledger, 'get' | 'list'>,
    now: Circumstances,
  ) => boolean
}

const hasReplicasWithoutTokens: Opening['applies'] = ({ peers }, _ledger, now) =>
  peers?.kind === 'certificates' && now.hasReplicas && !now.hasTokens

export const OPENINGS = {
  'followed-keys': {
    risk: 'Clients without a token can write a key that "cert add --from-key" follows, and so order certificates and end renewals.',
    instead:
      'Such a key is not followed until only tokens may write it; its certificates are still renewed.',
    applies: (_config, _ledger, { followsOpenKey }) => followsOpenKey,
  },
  'join-tokens-without-role': {
    risk: 'A join token without a role is valid: whoever has it can join any number of hosts as voters, and gets the key of the CA.',
    instead:
      'Such tokens become invalid, and a plain "join-token" admits one voter. Use "join-token --voter" or "--replica", with --uses.',
    applies: (_config, ledger) => hasTokenWithoutRole(ledger, clusterClock.ms()),
  },
  'login-users': {
    risk: 'While tokens are off, every user who can log in on a host can change the cluster and take a backup.',
    instead:
      'Name them on each host with "sudo raft-nginx operators add USER". A host without /proc needs tokens.',
    applies: ({ peers }) => peers !== null,
  },
  'config-by-clients': {
    risk: "With structure.gateway_access, a client without a token can write nginx's configuration, and read the keys in it.",
    instead: "Such clients need a token, or are operators on an agent's own port.",
    applies: ({ structure }) => structure.enabled && structure.gatewayAccess,
  },
  'replica-commands': {
    risk: 'Whoever controls a read replica can change rules and certificates, and remove members.',
    instead: 'Run such commands on a voter, or give them a token.',
    applies: hasReplicasWithoutTokens,
  },
  rejoin: {
    risk: 'A host that was down when it was removed can join again by itself, and so can one with a new certificate of the CA.',
    instead: 'Run "members add" on a voter for such a host, or let it join with a token.',
    applies: ({ peers }) => peers?.kind === 'certificates',
  },
  'voters-return': {
    risk: 'While rejoin is open too, a voter that was running when it was removed can join again by itself.',
    instead: 'Stop a node before you remove it, or run "members add" on a voter for it.',
    isBasic: true,
    applies: ({ peers }) => peers?.kind === 'certificates',
  },
  'remote-config': {
    risk: "While tokens are off, whoever reaches an agent's port from a host that is no member can read and write nginx's configuration.",
    instead: 'Such hosts need a token: "acl add --rule nginx/=write" makes one.',
    isBasic: true,
    applies: ({ structure }, _ledger, { isReachable, hasTokens }) =>
      structure.enabled && isReachable && !hasTokens,
  },
  'replica-admin': {
    risk: "Whoever controls a read replica can add members, become a voter, make tokens and write nginx's configuration.",
    instead: 'Run such commands on a voter, or give them a token.',
    isBasic: true,
    applies: hasReplicasWithoutTokens,
  },
} as const satisfies Record<string, Opening>

export type OpeningName = keyof typeof OPENINGS

export const OPENING_NAMES = Object.keys(OPENINGS) as readonly OpeningName[]

export const CLOSED_PREFIX = 'closed/'
/** This line says that the lines below `CLOSED_PREFIX` decide, and no longer the setting `secure`. */
export const SECURED = 'secured'

/** The openings that this value of the setting `secure` closes. */
export function closedBySetting(secure: Ledger['startsSecure']): readonly OpeningName[] {
  if (secure !== 'basic') return secure ? OPENING_NAMES : []
  return OPENING_NAMES.filter(name => 'isBasic' in OPENINGS[name])
}

export function isClosed(
  ledger: Pick<Ledger, 'get'> & Partial<Pick<Ledger, 'startsSecure'>>,
  name: OpeningName,
): boolean {
  if (ledger.get(CLOSED_PREFIX + name) !== null) return true
  return (
    ledger.get(SECURED) === null && closedBySetting(ledger.startsSecure ?? false).includes(name)
  )
}
