/**
 * Defines `raft-nginx tls init`, `add` and `show`. They create and list, in a local directory, the
 * CA and the certificates by which agents authenticate each other. They are for operators who set a
 * cluster up by hand instead of with `init` and `join`, and they contact no agent.
 */

import { X509Certificate } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { did, reportChange } from '../../../cli/changes.ts'
import type { Command } from '../../../cli/command.ts'
import { failure, usageError } from '../../../cli/command-error.ts'
import {
  type Context,
  formatTable,
  parseCount,
  parseList,
  printResult,
} from '../../../cli/context.ts'
import { decodeAsciiText, syncDirectorySync } from '../../../lib/os/files.ts'
import { parseHostPort } from '../../../lib/os/sockets.ts'
import { NODE_ID } from '../../../lib/pure/node-id.ts'
import { type Config, readConfig } from '../../../platform/settings/config.ts'
import { asNodeId, type NodeId } from '../../../raft/types.ts'
import { clusterInCertificate, roleInCertificate } from '../../../store/peers/credentials.ts'
import { type CertificateAndKey, createCaCertificate, issueNodeCertificate } from '../signing.ts'
import { withCommandErrors } from './new-node.ts'

const DEFAULT_CLUSTER = 'raft-nginx'
const CA_DAYS = 3650
const DAY_MS = 86_400_000

const INIT_EPILOGUE = `
The directory then contains ca.pem and ca.key, and NODE.pem and NODE.key for each
node. Copy ca.pem and the node's own two files to each host. Keep ca.key where you
create certificates, and nowhere else. Then add to the node's configuration:

  "peer_tls": { "ca": "tls/ca.pem", "cert": "tls/node0.pem", "key": "tls/node0.key" }`

interface InitOptions {
  readonly dir: string
  readonly nodes?: readonly string[]
  readonly config?: string
  readonly clusterName?: string
  readonly days: number
}

type AddOptions = Omit<InitOptions, 'nodes' | 'clusterName'> & { readonly replica?: boolean }

/** Adds `tls init`, `add` and `show`. */
export function addTlsCommands(program: Command): void {
  const tls = program
    .command('tls')
    .description('create the certificates by which agents authenticate each other')

  tls
    .command('init')
    .description('create a CA and a certificate for each node, if missing')
    .option('--dir <directory>', 'where to write them', 'tls')
    .option('--nodes <names>', 'node_id of each node, such as node0,node1,node2', parseList)
    .option(
      '--config <file>',
      'configuration of an agent, from which cluster name, nodes and addresses are read',
    )
    .option(
      '--cluster-name <name>',
      `name of the cluster (default: as in --config, or ${DEFAULT_CLUSTER})`,
    )
    .option('--days <days>', 'how long the certificates of nodes are valid', parseCount, 365)
    .examples(
      'raft-nginx tls init --config agent.json',
      'raft-nginx tls init --nodes node0,node1,node2 --cluster-name prod',
    )
    .addHelpText('after', INIT_EPILOGUE)
    .writes(withCommandErrors(init))

  tls
    .command('add')
    .description('create certificates for more nodes')
    .argument('<node...>', 'node_id of each new node')
    .option('--dir <directory>', 'where ca.pem and ca.key are', 'tls')
    .option('--config <file>', 'configuration of an agent, from which addresses are read')
    .option('--days <days>', 'how long the certificates are valid', parseCount, 365)
    .option('--replica', 'for replicas: such a certificate cannot join as a voter')
    .writes(withCommandErrors(add))
    .examples('raft-nginx tls add node3 node4')

  tls
    .command('show')
    .alias('list')
    .description('show names and expiry of certificates')
    .argument('[file...]', 'certificate files (default: all in --dir)')
    .option('--dir <directory>', 'where the certificates are', 'tls')
    .reads(withCommandErrors(show))
    .examples('raft-nginx tls show', 'raft-nginx tls show /etc/raft-nginx/node0.pem')
}

function init(context: Context, options: InitOptions): void {
  const config = readOptionalConfig(context, options.config)
  const ids = options.nodes ?? config?.nodes.map(({ id }) => id)
  if (ids === undefined) {
    throw usageError('name the nodes with --nodes node0,node1,node2 or with --config FILE')
  }
  const nodes = ids.map(parseNodeId)
  const cluster = options.clusterName ?? config?.clusterName ?? DEFAULT_CLUSTER
  if (!/^[!-~]{1,64}$/.test(cluster)) {
    throw usageError(
      `--cluster-name ${JSON.stringify(cluster)}: must be 1 to 64 printable ASCII characters without spaces`,
    )
  }

  const files = new CertificateFiles(options.dir)
  const lines: string[] = []
  if (!files.hasCa) {
    if (!context.preview)
      files.write('ca', createCaCertificate({ cluster, from: new Date(), days: CA_DAYS }))
    lines.push(`${did(context, 'create')} ${join(options.dir, 'ca.pem')}  CA of cluster ${cluster}`)
  } else if (files.authority.cluster !== cluster) {
    throw new Error(
      `the CA in ${options.dir} belongs to cluster ${files.authority.cluster}, not ${cluster}; use another --dir`,
    )
  }
  lines.push(...issueMissing(context, files, nodes, { ...options, config, cluster }))
  printFiles(context, files, lines)
}

function add(context: Context, ids: readonly string[], options: AddOptions): void {
  const config = readOptionalConfig(context, options.config)
  const nodes = ids.map(parseNodeId)
  const files = new CertificateFiles(options.dir)
  // This throws if there is no CA, even in a preview.
  const { cluster } = files.authority
  const lines = issueMissing(context, files, nodes, { ...options, config, cluster })
  printFiles(context, files, lines)
}

function show(context: Context, paths: readonly string[], { dir }: { dir: string }): void {
  const files = paths.length > 0 ? paths : new CertificateFiles(dir).list()
  const certificates = files.flatMap(readCertificateInfo)
  printResult(context, certificatesJson(certificates), certificatesTable(certificates))
}

/** The addresses of nodes are read from `config`. */
type IssueOptions = Omit<AddOptions, 'config'> & {
  readonly config: Config | null
  readonly cluster: string
}

/** Issues certificates to the nodes that have none, and returns a line of output for each node. */
function issueMissing(
  context: Context,
  files: CertificateFiles,
  nodes: readonly NodeId[],
  { config, cluster, dir, days, replica }: IssueOptions,
): readonly string[] {
  if (days < 1) throw new Error('--days must be at least 1')
  const role = replica ? 'replica' : 'voter'
  const lines: string[] = []
  for (const node of nodes) {
    if (files.hasNode(node)) {
      lines.push(`unchanged: ${node} already has a certificate`)
      continue
    }
    const names = { cluster, node, role, hosts: hostsOf(config, node) } as const
    const request = { ...names, from: new Date(), days }
    if (!context.preview) files.write(node, issueNodeCertificate(files.authority, request))
    lines.push(
      `${did(context, 'create')} ${join(dir, `${node}.pem`)}  ${node}, valid for ${days} days`,
    )
  }
  return lines
}

/** Returns a node's hosts from the configuration. Its certificate lists them for HTTPS clients. */
function hostsOf(config: Config | null, node: NodeId): readonly string[] {
  const found = config?.nodes.find(({ id }) => id === node)
  const hosts = [found?.address, found?.raftBind].map(text => parseHostPort(text ?? '')?.host ?? '')
  return [...new Set(hosts.filter(host => host !== ''))]
}

/**
 * Reads the configuration of `--config`, if given. It may not be valid yet, because the
 * certificates that it names are about to be created. In that case it is read as if `peer_insecure`
 * were set.
 */
function readOptionalConfig({ env }: Context, file: string | undefined): Config | null {
  if (file === undefined) return null
  const asWritten = readConfig({ file, env, overrides: {} })
  if (asWritten.kind === 'config') return asWritten.config
  const insecure = readConfig({ file, env, overrides: { peer_insecure: true } })
  if (insecure.kind === 'config') return insecure.config
  throw failure(asWritten.faults.join('\n'))
}

function printFiles(context: Context, files: CertificateFiles, lines: readonly string[]): void {
  if (context.preview) {
    reportChange(context, { summary: lines })
    return
  }
  const certificates = files.list().flatMap(readCertificateInfo)
  printResult(context, certificatesJson(certificates), lines.join('\n'))
}

function certificatesJson(certificates: readonly CertificateInfo[]): object {
  return certificates.map(info => ({ ...info, file: resolve(info.file), days: daysLeft(info) }))
}

function certificatesTable(certificates: readonly CertificateInfo[]): string {
  const rows = certificates.map(info => [
    info.file,
    info.subject.replaceAll('\n', ', '),
    info.names,
    info.until.toISOString().slice(0, 10),
    daysLeft(info) < 0 ? 'expired' : `${daysLeft(info)} days`,
    info.role ?? '',
  ])
  return formatTable([['FILE', 'SUBJECT', 'NAMES', 'UNTIL', 'LEFT', 'ROLE'], ...rows])
}

function daysLeft({ until }: CertificateInfo): number {
  return Math.floor((until.getTime() - Date.now()) / DAY_MS)
}

function parseNodeId(text: string): NodeId {
  if (NODE_ID.test(text)) return asNodeId(text)
  throw usageError(
    `${JSON.stringify(text)} is not a node_id: use 1 to 64 letters, digits, dots, _ and -`,
  )
}

// Reads and writes the directory of the `raft-nginx tls` commands. It holds the cluster's CA as
// `ca.pem` and `ca.key`, and a certificate and key for each node as `NODE.pem` and `NODE.key`.
// Existing files are never overwritten.

/** The name of the CA's files without their extension. No node may be named `ca`. */
const CA = 'ca'

class CertificateFiles {
  readonly #directory: string

  constructor(directory: string) {
    this.#directory = directory
  }

  /**
   * The CA's certificate and key, and the name of its cluster.
   * @throws Error if there is no CA, or if one of its files is missing
   */
  get authority(): CertificateAndKey & { readonly cluster: string } {
    const pair = this.#readPair(CA)
    if (pair === null) {
      throw new Error(
        `there is no CA in ${this.#directory}: create it with \`raft-nginx tls init\`, or name its directory with --dir`,
      )
    }
    const cluster = clusterInCertificate(new X509Certificate(pair.certificate).subjectAltName)
    if (cluster === null) {
      const { certificate } = this.#paths(CA)
      throw new Error(
        `${certificate} was not created by \`raft-nginx tls init\`: it names no cluster`,
      )
    }
    return { ...pair, cluster }
  }

  get hasCa(): boolean {
    return this.#readPair(CA) !== null
  }

  hasNode(node: NodeId): boolean {
    if (node === CA) {
      throw new Error(
        `a node cannot be named ${CA}: its files would overwrite the CA's files. Choose another name`,
      )
    }
    return this.#readPair(node) !== null
  }

  /**
   * Writes a certificate and its key.
   * @throws Error if one of the files exists
   */
  write(name: NodeId | typeof CA, pair: CertificateAndKey): void {
    const paths = this.#paths(name)
    mkdirSync(this.#directory, { recursive: true, mode: 0o700 })
    writeFileSync(paths.key, pair.key, { flag: 'wx', mode: 0o600, flush: true })
    writeFileSync(paths.certificate, pair.certificate, { flag: 'wx', mode: 0o644, flush: true })
    syncDirectorySync(this.#directory)
  }

  /** Returns the paths of all certificates. */
  list(): readonly string[] {
    if (!existsSync(this.#directory)) throw new Error(`there is no directory ${this.#directory}`)
    const names = readdirSync(this.#directory).filter(name => name.endsWith('.pem'))
    return names.sort().map(name => join(this.#directory, name))
  }

  /**
   * Reads a certificate and its key. Returns null if neither exists, and throws if only one does.
   */
  #readPair(name: string): CertificateAndKey | null {
    const { certificate, key } = this.#paths(name)
    const found = [certificate, key].filter(path => existsSync(path))
    if (found.length === 1) {
      const missing = found[0] === key ? certificate : key
      throw new Error(
        `${missing} is missing, but ${found[0]} exists: restore the missing file, or move the existing file away`,
      )
    }
    if (found.length === 0) return null
    return { certificate: readFileSync(certificate, 'utf8'), key: readFileSync(key, 'utf8') }
  }

  #paths(name: string): Record<keyof CertificateAndKey, string> {
    return {
      certificate: join(this.#directory, `${name}.pem`),
      key: join(this.#directory, `${name}.key`),
    }
  }
}

/** What `raft-nginx tls show` prints about a certificate. */
export interface CertificateInfo {
  readonly file: string
  readonly subject: string
  /** The subject alternative names, without the role. */
  readonly names: string
  readonly role: string | null
  readonly until: Date
}

/**
 * Reads all certificates in a file.
 * @throws Error if there is none
 */
function readCertificateInfo(file: string): readonly CertificateInfo[] {
  const text = decodeAsciiText(readFileSync(file))
  const pems = text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g)
  if (pems === null) throw new Error(`${file} contains no certificate in PEM format`)
  return pems.map(pem => {
    const { subject, subjectAltName = '', validTo } = new X509Certificate(pem)
    const names = subjectAltName.replace(/, URI:raft-nginx-role:(?:voter|replica)(?=,|$)/, '')
    return {
      file,
      subject,
      names,
      role: roleInCertificate(subjectAltName),
      until: new Date(validTo),
    }
  })
}
