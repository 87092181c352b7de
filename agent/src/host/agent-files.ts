/** Steps for the files and directories of the agent. */

import { X509Certificate } from 'node:crypto'
import { existsSync, readdirSync, readFileSync, realpathSync, rmSync } from 'node:fs'
import { dirname, isAbsolute, join, relative } from 'node:path'
import { parseEnv } from 'node:util'
import { decodeAsciiText, decodeText, whyUnread } from '../lib/os/files.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { mendTrafficFiles, TRAFFIC_MODES, trafficFiles } from '../nginx/traffic-logs.ts'
import { type Config, loadConfig } from '../platform/settings/config.ts'
import { type InstallationPaths, isWithin, USER } from '../platform/settings/installation-paths.ts'
import { isEdge } from '../platform/settings/tree.ts'
import { folderStep, ownerStep } from './account.ts'
import { bytesAsText, fileStep } from './file-steps.ts'
import type { Host } from './host.ts'
import { HIDDEN } from './program.ts'
import { must } from './programs.ts'
import { actStep, checkStep, type Step } from './steps.ts'
import { serviceVariables } from './units.ts'

export interface HostFile {
  /** relative to the directory of agent.json */
  readonly name: string
  readonly content: string | Uint8Array
  /** default: 0o600 */
  readonly mode?: number
  /** the file is not given to the agent's user */
  readonly rootOnly?: boolean
}

export interface FirstData {
  /** an imperative */
  readonly what: string
  /** Fills the empty data directory. After an error it is still empty. */
  write(config: Config): Promise<void>
}

export interface AgentFiles {
  readonly config: Config
  /** text of agent.json */
  readonly text: string
  readonly files: readonly HostFile[]
  /** group of nginx's workers */
  readonly group: string
  readonly data?: FirstData | undefined
}

export interface AgentFileSteps {
  readonly contents: readonly Step[]
  /** directories and owners */
  readonly access: readonly Step[]
  /** directories that the agent writes to, besides those for data and sockets */
  readonly writable: readonly string[]
}

/** @throws Error that names the file */
export function readConfigText(file: string): string {
  try {
    return decodeText(readFileSync(file))
  } catch (error) {
    throw new Error(`${file}: ${whyUnread(error)}`)
  }
}

export function serviceEnvironment(places: InstallationPaths): Record<string, string | undefined> {
  return { ...serviceVariables(places), ...parseEnv(bytesAsText(places.environment)) }
}

/** The configuration as the service would read it from `file`. @throws Error with all its faults */
export function parseConfig({ places }: Host, text: string, file: string = places.config): Config {
  const result = loadConfig({ file, text, env: serviceEnvironment(places), overrides: {} })
  if (result.kind === 'faults') throw new Error(result.faults.join('\n'))
  return result.config
}

/** The files by which the agents authenticate each other. */
export function credentialsOf({ peers, tree }: Config): string[] {
  if (isEdge({ tree })) return [tree.keyFile]
  if (peers === null) return []
  return peers.kind === 'secret' ? [peers.file] : [peers.ca, peers.cert, peers.key]
}

/** @throws Error if the agent would lack a file or could not use a directory */
export function agentFileSteps(
  host: Host,
  { config, text, files, group, data }: AgentFiles,
): AgentFileSteps {
  const { places } = host
  const folder = dirname(places.config)
  const pathOf = ({ name }: HostFile) => join(folder, name)
  checkNamedFiles(host, config, files.map(pathOf))
  const owner = host.root === '' ? `${USER}:${group}` : null
  const caKeys = config.caKey === undefined ? [] : [config.caKey]
  const credentials = [...credentialsOf(config), ...caKeys].filter(file => isWithin(file, folder))
  // The agent replaces certificates when it renews them. It must not replace agent.json, which root reads too.
  const renewed =
    config.peers?.kind === 'certificates'
      ? credentials.map(dirname).filter(each => each !== folder)
      : []
  const logs = logFolders(host, config)
  const fill = dirname(places.edgeSocket)
  const owned = new Set([
    ...renewed,
    ...credentials.filter(existsSync),
    ...[config.certificates.keyFile].filter(file => isWithin(file, folder) && existsSync(file)),
    ...files.filter(file => !file.rootOnly).map(pathOf),
    ...logs,
  ])
  const isInstalled = isSameText(places.config, text)
  return {
    contents: [
      ...(data === undefined ? [] : dataSteps(config, data, owner)),
      ...[...new Set(renewed)].map(each => folderStep(each, { mode: 0o700, owner, keeps: false })),
      ...files.map(file => fileStep(pathOf(file), file.content, file.mode ?? 0o600)),
      // Last, because this file says that the host is a node.
      { ...fileStep(places.config, text), holds: () => isInstalled },
    ],
    access: [
      ...[places.data, places.backups, ...logs].map(each =>
        folderStep(each, { mode: 0o700, owner, keeps: true }),
      ),
      folderStep(places.run, { mode: 0o750, owner, keeps: false }),
      folderStep(fill, { mode: 0o700, owner, keeps: false }),
      ...trafficLogSteps(places.traffic, owner && group),
      ...(owner === null ? [] : [...owned, places.run, fill].map(path => ownerStep(path, owner))),
    ],
    writable: [...new Set([...renewed, ...logs])],
  }
}

/** They come before agent.json: after an interruption, no agent may start on an empty directory. */
function dataSteps(config: Config, { what, write }: FirstData, owner: string | null): Step[] {
  const folder = config.raftDir
  const fill: Step = {
    ...actStep(what, async () => {
      const before = process.umask(0o077)
      await write(config).finally(() => process.umask(before))
    }),
    undo: () => {
      for (const name of readdirSync(folder).filter(each => each !== 'lost+found'))
        rmSync(join(folder, name), { recursive: true })
      return `empty ${folder}`
    },
  }
  const give = (to: string) =>
    actStep(`give ${folder} to the user ${USER}`, () =>
      must('chown', ['--recursive', '--no-dereference', to, realpathSync(folder)]),
    )
  return [
    folderStep(folder, { mode: 0o700, owner: null, keeps: true }),
    fill,
    ...(owner === null ? [] : [give(owner)]),
  ]
}

/** Settings that do not work under the service as their author may expect. */
export function configNotes({ places }: Host, config: Config, text: string): string[] {
  const { raft_dir: raftDir = config.raftDir } = JSON.parse(text) as { raft_dir?: string }
  const folder = dirname(places.config)
  const renewed =
    config.caKey !== undefined && config.peers?.kind === 'certificates'
      ? [config.peers.cert, config.caKey]
      : []
  return [
    ...(raftDir === config.raftDir
      ? []
      : [`raft_dir "${raftDir}" is ignored: the service keeps its data in ${config.raftDir}`]),
    ...renewed
      .filter(file => !dirname(file).startsWith(`${folder}/`))
      .map(
        file =>
          `WARNING: the agent cannot write ${file}, so it cannot renew its certificate: move the file to ${folder}/tls`,
      ),
  ]
}

/** Whether the file has this text, in whatever encoding. */
export function isSameText(file: string, text: string): boolean {
  return parsedOrNull(() => readConfigText(file)) === text
}

function checkNamedFiles({ root, systemd }: Host, config: Config, coming: readonly string[]): void {
  const named = [...credentialsOf(config), ...[config.machine].filter(isAbsolute)]
  const missing = named.find(
    file => isWithin(file, root) && !coming.includes(file) && !existsSync(file),
  )
  if (missing !== undefined)
    throw new Error(`${missing} does not exist, but the configuration names it`)
  const hidden = [...named, config.log.dir].find(path => HIDDEN.test(path))
  if (systemd.runs && hidden !== undefined)
    throw new Error(
      `the configuration names ${hidden}, but the agent's service cannot see home and temporary directories: choose a path outside of them`,
    )
}

/** `log.log_dir`, if it is outside of the data directory. */
function logFolders({ root, places }: Host, { log: { dir } }: Config): string[] {
  if (isWithin(dir, places.data) || !isWithin(dir, root)) return []
  if (!existsSync(dir)) return [dir]
  const folder = realpathSync(dir)
  const isOurs = root !== '' || ownerStep(folder, USER).holds([])
  if (isOurs || readdirSync(folder).every(name => name === 'lost+found')) return [folder]
  throw new Error(
    `log.log_dir ${dir} is not empty and does not belong to the user ${USER}: choose a separate directory for the log, or change the owner`,
  )
}

/**
 * The files that a configuration names relative to itself.
 * @param given the configuration where the operator has it
 * @param installed the same text at its installed place
 * @throws Error if a file is in neither place
 */
export function credentialFiles(given: Config, installed: Config): HostFile[] {
  const folder = dirname(installed.file)
  const filesOf = (config: Config) => credentialsOf(config).concat(config.caKey ?? [])
  const sources = filesOf(given)
  const renewed = renewedFiles(given, installed)
  return filesOf(installed).flatMap((target, at) => {
    const source = sources[at] ?? target
    if (source === target || renewed.includes(target)) return []
    if (!existsSync(source)) {
      // Not every node has the key of the CA.
      if (existsSync(target) || target === installed.caKey) return []
      throw new Error(`${source} does not exist, but the configuration names it`)
    }
    if (!isWithin(target, folder))
      throw new Error(
        `${source} is outside of the directory of ${given.file}: move it there, or name it by its absolute path`,
      )
    return [{ name: relative(folder, target), content: readFileSync(source) }]
  })
}

/** The installed certificate if it is a renewal of the operator's copy: same key, same CA, later end. */
function renewedFiles({ peers: given }: Config, { peers: installed }: Config): string[] {
  if (given?.kind !== 'certificates' || installed?.kind !== 'certificates') return []
  const read = (file: string) => new X509Certificate(decodeAsciiText(readFileSync(file)))
  try {
    const copy = read(given.cert)
    const current = read(installed.cert)
    const isSuccessor =
      current.publicKey.equals(copy.publicKey) && current.verify(read(given.ca).publicKey)
    return isSuccessor && Date.parse(current.validTo) > Date.parse(copy.validTo)
      ? [installed.cert]
      : []
  } catch {
    // None is installed yet. If one is invalid, the agent says why.
    return []
  }
}

/** @param group that of nginx's workers and the agent; null: the files keep the group of this process */
/** The traffic logs of an installed host. After a boot, systemd-tmpfiles creates the same. */
function trafficLogSteps(directory: string, group: string | null): Step[] {
  const owner = group === null ? null : `root:${group}`
  const files = trafficFiles(directory).map(({ path }) => path)
  const create = async (): Promise<void> => {
    mendTrafficFiles(directory, null)
    if (owner !== null) must('chown', [owner, directory, ...files])
  }
  return [
    folderStep(directory, { mode: TRAFFIC_MODES.directory, owner, keeps: false }),
    checkStep('', create),
  ]
}
