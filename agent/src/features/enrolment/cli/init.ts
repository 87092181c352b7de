import { failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { requireConfig } from '../../../cli/local-agent.ts'
import type { Config } from '../../../config/config.ts'
import { hostOf } from '../../../host/commands.ts'
import { AUTO_RELOAD } from '../../../host/compiled-files.ts'
import type { Host } from '../../../host/host.ts'
import { createKeyPair } from '../../../os/key-pairs.ts'
import type { HostPort } from '../../../os/sockets.ts'
import { StoreKey } from '../../../platform/key-file.ts'
import { asNodeId } from '../../../raft/types.ts'
import { certify, newCa } from '../ca.ts'
import { defaultNames } from './addresses.ts'
import {
  ANY_HOSTS,
  type Invitation,
  invitationText,
  invite,
  requireCa,
  TOKEN_TTL_MS,
} from './invitation.ts'
import {
  alreadyANode,
  checkNewHost,
  installedNode,
  type NodeOptions,
  type NodeOutcome,
  reportNode,
  setUpAgain,
  setUpNewNode,
  waitForLabels,
} from './new-node.ts'

interface InitOptions extends NodeOptions {
  readonly name: string
  readonly address: HostPort
  readonly machine?: string
  readonly secure?: boolean
}

const NOT_SECURE =
  'without --secure the cluster has openings of release 1.1.0. To close them: sudo raft-nginx secure'

/** `raft-nginx init`: makes this host the first node of a new cluster. */
export async function init(context: Context, options: InitOptions): Promise<void> {
  const host = hostOf(context, options)
  const installed = installedNode(host, options)
  const outcome = await (installed ? repeat(host, installed, options) : create(host, options))
  const invitation = host.dryRun ? null : await inviteOthers(requireConfig(host.places.config))
  reportNode(
    context,
    host,
    { ...(await waitForLabels(host, outcome, options)), ...invitation },
    invitation ? `\n\n${invitationText(invitation)}` : '',
  )
}

/** The agent may not run yet. A secure cluster gets a token for two more voters. */
function inviteOthers(config: Config): Promise<Invitation> {
  const hosts = config.secure === true ? ({ role: 'voter', uses: 2 } as const) : ANY_HOSTS
  return invite(config, { ...hosts, ttlMs: TOKEN_TTL_MS, patienceMs: null })
}

async function create(host: Host, options: InitOptions): Promise<NodeOutcome> {
  const { name: cluster, address, machine, structure, secure } = options
  const node = asNodeId(options.node ?? defaultNames(address)[0])
  const gateway = await checkNewHost(host, address, options)
  const step = `create the CA of the cluster ${cluster}, and a certificate for ${node}`
  host.say(host.dryRun ? `would ${step}` : step)
  const authority = await newCa(cluster)
  const { publicKey, privateKey: key } = createKeyPair()
  const certificate = await certify(
    authority,
    { cluster, node, role: 'voter', hosts: [address.host], publicKey },
    Date.now(),
  )
  const credentials = {
    authorities: [authority.certificate.toString()],
    certificate,
    key,
    caKey: authority.key,
    keyFile: new StoreKey().line(),
  }
  const settings = {
    machine,
    secure: secure || 'basic',
    ...(options.label && { rules: { ...AUTO_RELOAD.rules, first_labels: options.label } }),
    ...(structure && { structure: { enabled: true } }),
  }
  const outcome = await setUpNewNode(
    host,
    { cluster, node, address, gateway, settings, ...credentials },
    options,
  )
  const notes = [...outcome.notes, ...(secure ? [] : [NOT_SECURE])]
  return { ...outcome, steps: [step, ...outcome.steps], notes }
}

function repeat(host: Host, config: Config, options: InitOptions): Promise<NodeOutcome> {
  if (config.clusterName !== options.name) throw alreadyANode(config, 'cannot be renamed')
  if (options.machine !== undefined && options.machine !== config.machine) {
    throw alreadyANode(config, `runs the state machine ${config.machine}`)
  }
  if (options.secure && config.secure !== true) {
    throw failure(
      `the cluster ${config.clusterName} was started without --secure. To close its openings: sudo raft-nginx secure`,
    )
  }
  // A node that cannot make a token is refused before anything changes.
  requireCa(config)
  return setUpAgain(host, config, options)
}
