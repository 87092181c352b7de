/**
 * Renders the stored certificates as files for nginx. This code runs in the compiler, the process
 * that writes nginx's configuration files; one version of those files is a "generation". With these
 * files nginx serves TLS even while its shared memory is empty, as after a restart.
 *
 *     certificate-store/table.conf   the certificate of each host name, and the chains, for njs
 *     certificate-store/keys.js      the private keys; a script, so that `nginx -T` does not print them
 *     certificate-store/pairs.json   the decrypted certificates, which the next generation reuses
 *     certificates/HOST/tls.conf     the TLS directives that the server of HOST includes
 *
 * A "pair" is a chain with its private key. A pair is "fixed" for a host if `tls.conf` names the
 * pair's file with `ssl_certificate`. Only a reload replaces a fixed pair. Otherwise njs chooses a
 * pair by SNI in each handshake. nginx's master reads all these files when it loads its
 * configuration, so workers need no access.
 */
import { isIP } from 'node:net'
import { clusterClock } from '../../../lib/os/cluster-clock.ts'
import {
  type PartContext,
  type PartRenderer,
  siteFileName,
  streamFolderOf,
} from '../../compiler/generation-part.ts'
import {
  type Directive,
  directive,
  include,
  quotedInclude,
} from '../../compiler/output/directives.ts'
import { print } from '../../compiler/output/print.ts'
import { rowTable } from '../../compiler/output/tables.ts'
import { verbatim } from '../../compiler/output/values.ts'
import { normalName } from '../../model/host-names.ts'
import { bestCertificateByHost, certificateForHost } from '../choice.ts'
import { certificateContent, type GenerationReport, siteDigest } from './messages.ts'
import { decryptAndCheckPairs, type Pair } from './pairs.ts'

const TABLE = 'certificate-store/table.conf'
const KEYS = 'certificate-store/keys.js'
const PAIRS = 'certificate-store/pairs.json'
const SNIPPET = 'snippets/raft-nginx/certificates.conf'
const FOLDERS_MAX = 2_000
const FAULTS_SHOWN = 3

export const renderCertificateFiles: PartRenderer = (json, context) => {
  // The agent's message has the certificates, with encrypted private keys.
  const message = certificateContent.parse(json)
  const { pairs, faults } = decryptAndCheckPairs(message, previousPairs(context), context.agentUid)
  const pairsByHost = bestCertificateByHost(pairs, clusterClock.ms())

  // From these rows njs chooses a pair by SNI. The row `account` has the thumbprint of the ACME
  // account key, from which njs can compute the response to a challenge.
  const rows = new Map([
    ...[...pairsByHost].map(([host, { name }]) => [`host ${host}`, name] as const),
    ...pairs.map(({ name, chain }) => [`chain ${name}`, chain] as const),
    ...(message.account === null ? [] : [['account', message.account] as const]),
  ])
  const files = new Map<string, string>()
  const httpDirectives: Directive[] = []
  if (rows.size > 0) {
    // `rowTable` renders the rows as nginx `map` blocks; the two strings name their variables.
    files.set(TABLE, print(rowTable('rn_certs', 'rn_x', rows)))
    // The compiler replaces `{{dir}}` with the generation's directory.
    httpDirectives.push(quotedInclude(`{{dir}}/${TABLE}`))
  }
  if (pairs.length > 0) {
    files.set(KEYS, keysScript(pairs)).set(PAIRS, JSON.stringify(pairs))
    httpDirectives.push(directive('js_import', 'raft_keys', 'from', verbatim(`{{dir}}/${KEYS}`)))
  }

  // Each site gets a folder `certificates/HOST/`. The operator's own `server` blocks may include
  // files from such folders too, so each folder that they mention is also created. `context.dump`
  // is the output of `nginx -T`, and each site is a list of names that begins with the site's id.
  const { sites = [] } = context
  const folders = new Map([
    ...foldersIn(context.dump).map(
      ([folder, host]) => [folder, [host] as readonly string[]] as const,
    ),
    ...sites.map(names => [siteFileName(names[0] ?? ''), names] as const),
  ])

  // A fixed certificate is renewed only by a reload. If the compiler does not reload nginx
  // automatically, and nginx has shared memory for certificates, no certificate is fixed. Renewals
  // then reach visitors through the shared memory.
  const mayFix = context.reload === 'auto' || !context.dump.includes('zone=raft_certificates:')
  const fixed: GenerationReport['fixed'] = []
  for (const [folder, hosts] of folders) {
    const pair = mayFix ? pairSharedByAll(pairsByHost, hosts) : undefined
    for (const [name, text] of filesOfFolder(`certificates/${folder}`, pair)) files.set(name, text)
    const host = hosts.find(name => certificateForHost(pairsByHost, name) !== undefined)
    if (pair && host) fixed.push([host, pair.fingerprint])
  }
  addStreamFolders(context, pairsByHost, { files, fixed })

  const report: GenerationReport = {
    served: pairs.map(({ fingerprint }) => fingerprint),
    fixed,
    // A `server` block uses the stored certificates if it includes a host's folder or the snippet.
    isUsed: folders.size > 0 || context.dump.includes(`/${SNIPPET}:\n`),
    reload: context.reload,
    problem: summarizeFaults(faults),
    ...(sites.length > 0 && { sites: [...new Set(sites.flatMap(siteDigestsOf))] }),
  }
  return { files, http: print(httpDirectives), report }
}

/**
 * Adds the certificate files of the TCP sites with TLS. `secureStreams` has their ids. njs cannot
 * choose the certificate of a TCP site, so that certificate is always fixed.
 */
function addStreamFolders(
  { secureStreams = [] }: PartContext,
  pairsByHost: ReadonlyMap<string, Pair>,
  { files, fixed }: { files: Map<string, string>; fixed: GenerationReport['fixed'] },
): void {
  for (const id of secureStreams) {
    const pair = certificateForHost(pairsByHost, id)
    if (pair) files.set(`certificates/${streamFolderOf(id)}/tls.pem`, pair.chain + pair.key)
    // A site without a certificate is listed as fixed too, because its first certificate will need
    // a reload.
    if (!fixed.some(([host]) => host === id)) fixed.push([id, pair?.fingerprint ?? ''])
  }
}

/**
 * Returns the one certificate that all names of a site share. Returns undefined if the names have
 * different certificates, or if a name has no certificate yet: nginx then chooses by SNI.
 */
function pairSharedByAll(
  pairsByHost: ReadonlyMap<string, Pair>,
  hosts: readonly string[],
): Pair | undefined {
  // Clients send no SNI for an IP address, so addresses count only if the site has no host name.
  const relevantHosts = hosts.filter(host => !isIP(host) || hosts.every(isIP))
  const choices = new Set(relevantHosts.map(host => certificateForHost(pairsByHost, host)))
  return choices.size === 1 ? [...choices][0] : undefined
}

/** Returns the two digests that identify a site in the report: of its id, and of all its names. */
function siteDigestsOf(names: readonly string[]): string[] {
  return [siteDigest(names.slice(0, 1)), siteDigest(names)]
}

/** Reads the pairs of the previous generation. */
function previousPairs({ previous }: PartContext): readonly Pair[] {
  try {
    return JSON.parse(previous(PAIRS) ?? '[]')
  } catch {
    // A damaged file must not prevent the generation that replaces it.
    return []
  }
}

/** Renders the private keys as a function, because njs would rebuild an object for each request. */
function keysScript(pairs: readonly Pair[]): string {
  const cases = pairs.map(
    ({ name, key }) => `case ${JSON.stringify(name)}: return ${JSON.stringify(key)};\n`,
  )
  return `function keyOf(name) { switch (name) {\n${cases.join('')}} }\nexport default keyOf;\n`
}

/**
 * Returns the certificate folders that nginx's configuration names outside comments, each with its
 * host name. The folder `_.shop.example` is for `*.shop.example`.
 * @param dump the output of `nginx -T`
 */
function foldersIn(dump: string): (readonly [folder: string, host: string])[] {
  const named = dump
    .replace(/(?<=^|[\s;])#.*/g, '')
    .match(/(?<=raft-compiled\/certificates\/)[\w.-]{1,253}(?=\/)/g)
  return [...new Set(named)]
    .flatMap(folder => {
      const host = normalName(folder.replace(/^_\./, '*.'))
      return host === null ? [] : [[folder, host] as const]
    })
    .slice(0, FOLDERS_MAX)
}

/**
 * Renders a host's folder. Without a fixed pair, `tls.conf` includes the snippet that chooses by
 * SNI. So nginx can start before the host has a certificate, and serves the certificate as soon as
 * it is in shared memory.
 */
function filesOfFolder(folder: string, pair: Pair | undefined): [name: string, text: string][] {
  if (pair === undefined) return [[`${folder}/tls.conf`, print([include(SNIPPET)])]]
  const pem = verbatim(`raft-compiled/${folder}/tls.pem`)
  return [
    [
      `${folder}/tls.conf`,
      print([directive('ssl_certificate', pem), directive('ssl_certificate_key', pem)]),
    ],
    [`${folder}/tls.pem`, pair.chain + pair.key],
  ]
}

/** Summarizes `faults`, which maps each error message to the certificates that have this error. */
function summarizeFaults(faults: ReadonlyMap<string, readonly string[]>): string | null {
  const lines = [...faults].slice(0, FAULTS_SHOWN).map(([cause, [first = '', ...others]]) => {
    const more = others.length > 0 ? ` and ${others.length} more` : ''
    return `the compiler cannot write ${first.slice(0, 253)}${more}: ${cause}`
  })
  return lines.join('; ') || null
}
