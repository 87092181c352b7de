/**
 * Shows in `/status` and `/metrics` which local users were refused because they are not operators.
 * `/status` also names the clients that were refused for lack of a token.
 * An operator is a user of this host who may change the cluster without a token.
 *
 *     403 NOT_AN_OPERATOR ─► platform/http/refused-users.ts ─► problems ─► /status, /v1/fleet, /metrics
 *
 * Without this report, a job that runs as a service user, such as a nightly backup, could fail unnoticed. The report must
 * never give a user any rights, or suggest a command that would not help.
 */
import { z } from 'zod'
import type { User } from '../../lib/os/users.ts'
import type { Json } from '../../lib/pure/json-type.ts'
import { shellWord } from '../../lib/pure/shell-word.ts'
import { cameThroughGateway } from '../../platform/http/access.ts'
import type { HostUsers } from '../../platform/http/host-users.ts'
import {
  REFUSAL_HOURS,
  REFUSED_USERS_MAX,
  type RefusedUser,
} from '../../platform/http/refused-users.ts'
import { seesWholeCluster } from '../../platform/http/visible-report.ts'
import type { Config } from '../../platform/settings/config.ts'
import type { Feature } from '../../server/feature.ts'
import { refusedText } from '../../types/token-advice.ts'

/** The default of `operators add --config`. */
const USUAL_CONFIG = '/etc/raft-nginx/agent.json'

const refusedCaller = z.object({
  name: z.string().describe('The id of the problem: `refused/NODE/USER`.'),
  risk: z.string().describe('Says which user was refused, how often, and when.'),
  remedy: z.string(),
  node: z.string(),
  user: z.string().describe('The name of the user, or the numeric id if there is no name.'),
  command: z.string().describe('The command that makes the user an operator. Run it on `node`.'),
})

export type RefusedCaller = Json<typeof refusedCaller>

const refusedClient = z.object({
  client: z.string().describe('Its address or local user, and the gateway that it has used.'),
  count: z.int().describe('The number of its refused requests.'),
  request: z.string().describe('The method and the path of the last one.'),
  lastMs: z.number().describe('The time of the last one, in Unix ms.'),
})

export type RefusedClient = Json<typeof refusedClient>

interface RefusedCallersOptions {
  readonly config: Pick<Config, 'nodeId' | 'file'>
  /** Whether the cluster requires tokens. If so, a user needs a token even as an operator. */
  readonly requiresTokens: () => boolean
}

export class RefusedCallers {
  readonly #options: RefusedCallersOptions
  #users: HostUsers | null = null

  constructor(options: RefusedCallersOptions) {
    this.#options = options
  }

  /** Connects this report to the HTTP server's record of local users, once the server listens. */
  watch(users: HostUsers): void {
    this.#users = users
  }

  /**
   * Returns one problem for each refused user, after forgetting the refusals that no longer apply.
   */
  problems(): RefusedCaller[] {
    const users = this.#users
    if (users === null) return []
    for (const { user } of users.refused.list()) {
      if (users.isOperator(user) || this.#options.requiresTokens()) users.refused.forget(user)
    }
    return users.refused.list().map(refused => this.#problemOf(refused))
  }

  /** Clients that had no valid token. They are no problems, because then any stranger could raise an alert. */
  clients(): RefusedClient[] {
    const refused = this.#users?.refusedClients.list() ?? []
    return refused.map(({ user, ...rest }) => ({ client: user, ...rest }))
  }

  #problemOf({ user, ...refused }: RefusedUser<User>): RefusedCaller {
    const { nodeId: node, file } = this.#options.config
    const option = file === USUAL_CONFIG ? '' : ` --config ${shellWord(file)}`
    const command = `sudo raft-nginx operators add${option} ${shellWord(user.name)}`
    const who = `of the local user ${user.name}, who is not an operator`
    return {
      name: `refused/${node}/${user.name}`,
      risk: `${node} refused ${refusedText(refused, who)}`,
      remedy: `This problem clears ${REFUSAL_HOURS} hours after the last refusal. If that user runs one of your jobs, and no web application, run on ${node}: ${command}`,
      node,
      user: user.name,
      command,
    }
  }
}

export const OPERATORS = {
  routes: [],
  start: ({ config }, requiresTokens) => new RefusedCallers({ config, requiresTokens }),
  // `serving` is called once the HTTP server listens. `hostUsers` is that server's record of local
  // users and their refusals.
  serving: (callers, api) => callers.watch(api.hostUsers),
  status: {
    field: 'operators',
    schema: z.object({
      problems: z
        .array(refusedCaller)
        .describe(
          'Local users who were refused because they are not operators. Empty if the request came through nginx.',
        ),
      refusedClients: z
        .array(refusedClient)
        .describe(
          `The last ${REFUSED_USERS_MAX} clients that this node has refused for lack of a valid token, within ${REFUSAL_HOURS} hours. Only for monitors and admins, on the agent's own port.`,
        ),
    }),
    of: (callers, { incoming, caller }) => ({
      // Clients that come through nginx must not learn the names of this host's users.
      problems: cameThroughGateway(incoming) ? [] : callers.problems(),
      refusedClients: seesWholeCluster({ incoming, caller }) ? callers.clients() : [],
    }),
  },
  metrics: (callers, into) =>
    into.gauge(
      'refused_local_users',
      'Users of this host who were recently refused because they are not operators.',
      callers.problems().length,
    ),
} satisfies Feature<RefusedCallers, RefusedCallersOptions['requiresTokens']>
