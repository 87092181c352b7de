/**
 * Implements `raft-nginx init`, which makes this host the first node of a new cluster: an empty
 * one, or one restored from a backup (`--from`). It creates the cluster's CA and the node's
 * certificate, sets the host up, and prints a `join` command for further hosts. Running it again
 * completes an interrupted set-up.
 *
 * An "invitation" is a join token with its `join` command. The sites' TLS private keys are stored encrypted. `keyFile`
 * is the content of the file with the encryption keys, and `new StoreKey().line()` creates that content for a new
 * cluster.
 */

import { existsSync, readFileSync } from 'node:fs'
import { networkInterfaces, tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { loadRecovery, type Recovered, type RecoveryOptions } from '../../../backup/commands.ts'
import { usageError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { requireConfig } from '../../../cli/local-agent.ts'
import type { HostFile } from '../../../host/agent-files.ts'
import { hostOf } from '../../../host/commands.ts'
import { AUTO_RELOAD } from '../../../host/compiled-files.ts'
import type { Host } from '../../../host/host.ts'
import { isPrivate } from '../../../host/own-server.ts'
import { createKeyPair } from '../../../lib/os/key-pairs.ts'
import type { HostPort } from '../../../lib/os/sockets.ts'
import { StoreKey } from '../../../platform/key-file.ts'
import type { Config } from '../../../platform/settings/config.ts'
import { isObject, type RawSettings } from '../../../platform/settings/overrides.ts'
import { asNodeId } from '../../../raft/types.ts'
import { ADD_TOKEN_COMMAND, storesTokens } from '../../../types/token-advice.ts'
import { certifyNodeKey, newCa } from '../ca.ts'
import { DEFAULT_PORT, defaultNodeNames } from './addresses.ts'
import {
  confirmInvitation,
  createInvitation,
  type Invitation,
  invitationText,
  requireCa,
  TOKEN_TTL_MS,
} from './invitation.ts'
import {
  alreadyANodeError,
  checkNewHost,
  type NewNode,
  type NodeOptions,
  type NodeOutcome,
  readInstalledNodeConfig,
  reportNode,
  setUpAgain,
  setUpNewNode,
  waitForLabels,
} from './new-node.ts'

interface InitOptions extends NodeOptions, RecoveryOptions {
  readonly name?: string
  readonly from?: string
}

/** The first node without its name and credentials. */
type FirstNodeBase = Pick<
  NewNode,
  'cluster' | 'address' | 'gateway' | 'settings' | 'keyFile' | 'restored'
>

interface InitOutcome extends NodeOutcome {
  readonly restored?: Recovered['report']
}

const CONFIG_SYNC_NOTE = 'the cluster uses config sync: add --config-sync to each join'
/**
 * A backup may have keys below `nginx/` without saying whether config sync was on. The operator must then decide. If
 * the keys are files of config sync but are treated as ordinary keys, clients can read the private keys in them. If
 * they are ordinary keys but are treated as config sync's files, nginx's master process, which runs as root, would load
 * data that clients have written.
 */
const UNKNOWN_CONFIG_SYNC =
  'the backup has keys below nginx/: add --structure if they are the files of config sync, else --no-structure'
const ONLY_WITH_FROM = [
  'at',
  'recoveryKey',
  'certificatesKey',
  's3Endpoint',
  's3Region',
  's3Credentials',
] as const

export async function init(context: Context, options: InitOptions): Promise<void> {
  const setUp =
    options.from === undefined
      ? emptyClusterSetUp(options)
      : restoredClusterSetUp(context, options.from, options)
  const host = hostOf(context, options)
  // `installed` is the configuration of this host if it is a node already, and otherwise null.
  const installed = readInstalledNodeConfig(host, options)
  const outcome: InitOutcome = await (installed
    ? repeatInit(host, installed, options)
    : setUp(host))

  const config = host.dryRun ? null : requireConfig(host.places.config)
  const invitation = config && (await inviteOthers(config, outcome))
  const more = invitation ? `\n\n${invitationText(invitation, config)}${tokenText(config)}` : ''
  reportNode(
    context,
    host,
    { ...(await waitForLabels(host, outcome, options)), ...invitation },
    more,
  )
  if (invitation) await confirmInvitation(context, config, invitation)
}

function tokenText({ machine }: Config): string {
  if (!storesTokens(machine)) return ''
  return `\n\nApplications need a token. This makes one for the keys that begin with app/:\n\n  ${ADD_TOKEN_COMMAND}`
}

/**
 * Makes a join token for further hosts, even if the agent is not running yet. It admits two voters. If the
 * backup's cluster had more than three, it admits enough voters to reach that number again.
 */
function inviteOthers(config: Config, { restored }: InitOutcome): Promise<Invitation> {
  const uses = Math.max(2, (restored?.voters ?? 0) - 1)
  // With `retryForMs: null`, the token is saved in a file if no leader can record it yet.
  return createInvitation(config, { role: 'voter', uses, ttlMs: TOKEN_TTL_MS, retryForMs: null })
}

type SetUp = (host: Host) => Promise<InitOutcome>

/**
 * Returns the function that sets up an empty cluster. The options are checked now, before that
 * function is called.
 */
function emptyClusterSetUp(options: InitOptions): SetUp {
  const { name: cluster, address, machine } = options
  if (ONLY_WITH_FROM.some(name => options[name] !== undefined))
    throw usageError(
      '--at, the options for decryption keys and the S3 options apply only to a restore: add --from BACKUP',
    )
  if (cluster === undefined) throw usageError("required option '--name <name>' not specified")
  if (address === undefined) throw usageError("required option '--address <address>' not specified")

  return async host => {
    const gateway = await checkNewHost(host, address, options)
    const firstNode = { cluster, address, gateway, settings: { machine } }
    return createFirstNode(host, { ...firstNode, keyFile: new StoreKey().line() }, options)
  }
}

/** Returns the function that restores a backup, and sets up the first node with its data. */
function restoredClusterSetUp(context: Context, from: string, options: InitOptions): SetUp {
  return async host => {
    const address = options.address ?? onlyPrivateAddress()
    const gateway = await checkNewHost(host, address, options)
    const { withReplayedBackup, reportLines } = await loadRecovery()
    // `withReplayedBackup` unpacks the backup into the temporary directory `scratch`, for the callback.
    const request = { ...options, from, scratch: scratchDirectoryOf(host), say: host.say }
    return await withReplayedBackup(context, request, async recovered => {
      const { report, text, restoreInto } = recovered
      const firstNode = {
        cluster: options.name ?? report.cluster,
        address,
        gateway,
        settings: recovered.settings,
        keyFile: recovered.keyFile === '' ? new StoreKey().line() : recovered.keyFile,
        restored: {
          data: { what: `restore the backup into ${host.places.data}`, write: restoreInto },
          // This file records which backup was used, so that a repeated `init` can recognize it.
          origin: originFile({ from, at: options.at }),
        },
      }

      // `--structure` is the old name of `--config-sync`.
      const hasConfigSync = options.configSync ?? options.structure ?? recovered.hadConfigSync
      if (hasConfigSync === null) throw usageError(UNKNOWN_CONFIG_SYNC)
      const withChoice = { ...options, structure: hasConfigSync }
      const outcome = await createFirstNode(host, firstNode, withChoice)

      const notes = [
        ...outcome.notes,
        '',
        `${host.dryRun ? 'would restore' : 'restored'} ${text}`,
        ...reportLines(report),
        ...(hasConfigSync ? [CONFIG_SYNC_NOTE] : []),
        ...NEW_CLUSTER_NOTES,
        '',
      ]
      return { ...outcome, notes, restored: report }
    })
  }
}

/** Creates the CA and the node's certificate, and sets the host up. */
async function createFirstNode(
  host: Host,
  firstNode: FirstNodeBase,
  options: InitOptions,
): Promise<NodeOutcome> {
  const { cluster, address } = firstNode
  const node = asNodeId(options.node ?? defaultNodeNames(address)[0])
  const step = `create the CA of the cluster ${cluster}, and a certificate for ${node}`
  host.say(host.dryRun ? `would ${step}` : step)

  const authority = newCa(cluster)
  const { publicKey, privateKey: key } = createKeyPair()
  const subject = { cluster, node, role: 'voter', hosts: [address.host], publicKey } as const
  const certificate = certifyNodeKey(authority, subject, Date.now())
  const authorities = [authority.certificate.toString()]
  const credentials = { authorities, certificate, key, caKey: authority.key }
  const settings = settingsWithOptions(firstNode.settings, options)
  const outcome = await setUpNewNode(
    host,
    { ...firstNode, node, settings, ...credentials },
    options,
  )

  const notes = [
    ...outcome.notes,
    ...(options.configSync && options.from === undefined ? ['add --config-sync to each join'] : []),
  ]
  return { ...outcome, steps: [step, ...outcome.steps], notes }
}

/** Adds the settings that follow from the command's options. */
function settingsWithOptions(
  settings: RawSettings,
  { label, structure, configSync }: InitOptions,
): RawSettings {
  const section = (name: string) => (isObject(settings[name]) ? settings[name] : {})
  return {
    ...settings,
    // `AUTO_RELOAD` lets the compiler, the process that generates nginx's configuration, reload nginx automatically.
    // `first_labels` are the labels that the node assigns to itself when it starts.
    rules: { ...AUTO_RELOAD.rules, ...section('rules'), first_labels: label },
    ...((structure || configSync) && { structure: { ...section('structure'), enabled: true } }),
  }
}

/**
 * Handles `init` on a host that is already a node. It refuses options that contradict that node.
 */
function repeatInit(host: Host, config: Config, options: InitOptions): Promise<NodeOutcome> {
  const { from, at, name = config.clusterName } = options
  if (from !== undefined) requireSameOrigin(config, { from, at })
  if (config.clusterName !== name) throw alreadyANodeError(config, 'cannot be renamed')
  if (options.machine !== undefined && options.machine !== config.machine) {
    throw alreadyANodeError(config, `has the engine ${config.machine}`)
  }
  // `init` ends by making a join token, which needs the CA's key. So check for that key before
  // anything changes.
  requireCa(config)
  return setUpAgain(host, config, options)
}

// Holds the helpers that `raft-nginx init --from BACKUP` needs beyond a plain `init`, to start a
// new cluster with the data of a backup. The backup itself is read in backup/recovery.

/**
 * This file beside `agent.json` records the backup that the node was restored from. With it, `init`
 * tells a harmless repetition of the command from an attempt to restore over existing data.
 */
const ORIGIN_FILE = 'restored.json'

/** The values of `--from` and `--at`. */
export interface Origin {
  readonly from: string
  readonly at?: string | undefined
}

const NEW_CLUSTER_NOTES = [
  'point the DNS names of your sites, your load balancer and your clients at the new hosts',
  'the cluster has a new CA: old members, join tokens and contexts do not work',
  'repeat each "acl" command and each "rotate" that came after the restored time, or was under way',
]

function originFile({ from, at }: Origin): HostFile {
  return { name: ORIGIN_FILE, content: `${JSON.stringify({ from, at })}\n`, rootOnly: true }
}

/** Refuses unless this node was restored with the same `--from` and `--at`. */
function requireSameOrigin(config: Config, origin: Origin): void {
  const file = join(dirname(config.file), ORIGIN_FILE)
  if (existsSync(file) && readFileSync(file, 'utf8') === originFile(origin).content) return
  throw alreadyANodeError(config, 'has its own data; a restore needs an empty host')
}

/**
 * Returns the directory for temporary files. It is beside the data directory, since /tmp is often
 * small and in memory.
 */
function scratchDirectoryOf({ dryRun, places }: Host): string {
  const parent = dirname(places.data)
  return dryRun || !existsSync(parent) ? tmpdir() : parent
}

/**
 * Returns the default of `--address`: this host's private IPv4 address.
 * @throws CommandError unless the host has exactly one
 */
function onlyPrivateAddress(): HostPort {
  const all = Object.values(networkInterfaces()).flatMap(addresses => addresses ?? [])
  const external = all.filter(({ internal, family }) => !internal && family === 'IPv4')
  const [only, ...others] = external.map(({ address }) => address).filter(isPrivate)
  if (only !== undefined && others.length === 0) return { host: only, port: DEFAULT_PORT }
  const choices =
    external.length === 0 ? '' : `; it has ${external.map(entry => entry.address).join(', ')}`
  throw usageError(`give --address, the address at which the other hosts reach this one${choices}`)
}
