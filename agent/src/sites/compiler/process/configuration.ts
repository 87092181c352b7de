/** The operator's configuration of nginx as it is on disk. `nginx -T` runs again only after one of its files has changed. */

import { createHash } from 'node:crypto'
import { lstatSync, mkdirSync, statSync, writeFileSync } from 'node:fs'
import { basename, dirname, join, relative, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { namesInFolder } from '../../../lib/os/quiet-reads.ts'
import { filesOfDump } from '../../../nginx/config/dump.ts'
import { HostNginx } from '../../../nginx/config/host-nginx.ts'
import {
  type Directive,
  flatten,
  named,
  parseDirectives,
  unescaped,
} from '../../../nginx/config/syntax.ts'
import { http2FileIn } from '../../../nginx/http2-file.ts'
import {
  type LinkPaths,
  refusalOf,
  testInPlace,
  testMirrored,
} from '../../../nginx/mirrored-test.ts'
import { defaultAccessLog, type NginxOutput } from '../../../nginx/nginx-binary.ts'
import { isSitesLineText } from '../../../nginx/sites-line.ts'
import { TRAFFIC_LINES } from '../../../nginx/traffic-logs.ts'
import type { Surroundings } from '../../model/rules/compiled.ts'
import { type RepeatedLogs, repeatedLogs } from '../operator/access-logs.ts'
import { surroundingsOf } from '../operator/surroundings.ts'
import { VARIABLES_SIZE } from '../output/gateway-config.ts'
import { MAIN } from './generations.ts'

/** A configuration that nginx accepts, without the files of any generation. */
export interface Survey {
  readonly dump: string
  readonly nginx: HostNginx
  /** of the whole dump */
  readonly digest: string
  /** by path */
  readonly digests: Digests
  /** the same without comments and layout, and without files that have nothing else */
  readonly meanings: Digests
  /** of the patterns in `include` lines */
  readonly folders: readonly string[]
  /** Files that are included as `NAME.conf*`. Their folder may be a busy one, such as /run, so it does not count. */
  readonly optional: readonly string[]
  readonly surroundings: Surroundings
  readonly accessLogs: RepeatedLogs
  readonly includesLink: boolean
  /** whether a site includes a snippet for rules or pools */
  readonly hasSites: boolean
  /** null: nginx has no shared memory of ours */
  readonly fillSocket: string | null
  readonly hasMinTimeout: boolean
  /** nginx warns that its table of variables is too small, and the operator has not sized it */
  readonly isShortOfVariables: boolean
  /** for the tests of generations */
  readonly quickFiles: ReadonlyMap<string, string>
}

const SITE_SNIPPET = /\/snippets\/raft-nginx\/(?:rules(?:-base)?|pool(?:-choice)?)\.conf$/
const FILL_SNIPPET = '/snippets/raft-nginx/edge-http.conf'
const OPTIONAL_FILE = /^[^*?[]+\.conf\*$/
/** The cause of a refusal may lie outside the files: a name that DNS lacks, a missing certificate. */
const RETRY_MS = 15_000
/** File systems date files by a clock that lags by a tick. */
const TICK_MS = 20
/** Time for a reload that follows an edit at once. */
const EDIT_MS = 500

export class Configuration {
  /** The last one that nginx has accepted. */
  survey: Survey | null = null
  /** Why nginx refuses the present one; null if it does not. */
  refusal: string | null = null
  /** How long nginx has needed to read it. */
  readMs = 0
  readonly #paths: LinkPaths
  #signature: string | null = null
  #surveyedAt = 0

  constructor(paths: LinkPaths) {
    this.#paths = paths
  }

  get fileCount(): number {
    return this.#files().length
  }

  /** A test binds the new ports of an edit for a moment, and would take them from the operator's own reload. */
  async refreshAfterEdits(): Promise<void> {
    if (!this.#isOutdated(false)) return
    if (this.survey !== null && this.changedAfter(Date.now() - EDIT_MS) !== null)
      await sleep(EDIT_MS)
    await this.refresh()
  }

  /** @param isUrgent a refused configuration is tried again now */
  async refresh(isUrgent = false): Promise<void> {
    if (!this.#isOutdated(isUrgent)) return
    const begin = performance.now()
    const beginWall = Date.now()
    const output = await this.#dump()
    this.#surveyedAt = performance.now()
    this.readMs = this.#surveyedAt - begin
    this.refusal = output.ok ? null : refusalOf(output).trim()
    if (output.ok) this.survey = surveyOf(output, this.#paths, this.survey)
    const signature = this.#takeSignature()
    this.#signature = this.changedAfter(beginWall - TICK_MS) === null ? signature : null
  }

  /** A file or folder that was written after this Unix time in ms. */
  changedAfter(wallMs: number): string | null {
    return this.allChangedAfter(wallMs)[0] ?? null
  }

  /** A time in the future comes from a wrong clock. */
  allChangedAfter(wallMs: number): string[] {
    // The link lives in the main file's folder.
    const folders = this.survey?.folders.filter(path => path !== dirname(this.#paths.mainFile))
    const isLater = (time: number) => time > wallMs && time <= Date.now() + TICK_MS
    return [...this.#files(), ...(folders ?? [])].filter(path => timesOf(path).some(isLater))
  }

  #isOutdated(isUrgent: boolean): boolean {
    const isRetry =
      this.refusal !== null && (isUrgent || performance.now() > this.#surveyedAt + RETRY_MS)
    return isRetry || this.#signature !== this.#takeSignature()
  }

  /** With an empty generation: the real one may be large, and may be what nginx refuses. */
  async #dump(): Promise<NginxOutput> {
    const directory = join(this.#paths.workDirectory, 'empty')
    try {
      mkdirSync(directory, { recursive: true })
      writeFileSync(join(directory, MAIN), '')
      const output = await testMirrored(this.#paths, { directory, flag: '-T' })
      if (output.ok) return output
    } catch {
      // The disk is full.
    }
    return testInPlace(this.#paths, '-T')
  }

  #files(): string[] {
    return this.survey === null ? [this.#paths.mainFile] : Object.keys(this.survey.digests)
  }

  #takeSignature(): string {
    const isForeign = (name: string) => !name.startsWith(this.#paths.linkName)
    const lists = this.survey?.folders.map(path => namesIn(path).filter(isForeign))
    const optional = this.survey?.optional.map(path =>
      namesIn(dirname(path)).filter(name => name.startsWith(basename(path))),
    )
    // The last survey may not know the file that nginx has refused.
    const refused = / in (\/.*):\d+$/m.exec(this.refusal ?? '')?.slice(1) ?? []
    return JSON.stringify([[...this.#files(), ...refused].map(timesOf), lists, optional])
  }
}

export function digestOf(text: string): string {
  return createHash('sha256').update(text).digest('base64url').slice(0, 22)
}

function surveyOf(output: NginxOutput, paths: LinkPaths, last: Survey | null): Survey {
  const root = dirname(paths.mainFile)
  const ours = [join(root, paths.linkName), join(paths.workDirectory, 'generations')]
  const isOurs = (path: string) =>
    ours.some(folder => path.startsWith(`${folder}/`)) ||
    [reloadFileOf(paths), http2FileIn(paths.workDirectory)].includes(path) ||
    basename(path).startsWith(TRAFFIC_LINES)
  const files = [...filesOfDump(output.stdout)].filter(([path]) => !isOurs(path))
  const dump = files.map(([path, text]) => `# configuration file ${path}:\n${text}`).join('')
  const digest = digestOf(dump)
  if (digest === last?.digest) return last
  const patterns = files
    .filter(([, text]) => text.includes('include'))
    .flatMap(([, text]) => named(flatten(parseDirectives(text)), 'include'))
    .map(({ args }) => resolve(root, args[0] ?? ''))
  const globs = patterns.filter(pattern => /[*?[]/.test(pattern) && !isOurs(pattern))
  const wide = globs.filter(glob => !OPTIONAL_FILE.test(glob))
  const edited = files.filter(([, text]) => !isSitesLineText(text))
  const nginx = new HostNginx(dump)
  const listens = nginx.servers.flatMap(server => server.listens)
  return {
    dump,
    nginx,
    digest,
    digests: Object.fromEntries(edited.map(([path, text]) => [path, digestOf(text)])),
    meanings: meaningsOf(edited),
    folders: [...new Set(wide.map(glob => dirname(glob.replace(/[*?[].*/, '*'))))],
    optional: globs.filter(glob => OPTIONAL_FILE.test(glob)).map(glob => glob.slice(0, -1)),
    surroundings: surroundingsOf(nginx),
    accessLogs: repeatedLogs(nginx, () => defaultAccessLog(paths.binary)),
    includesLink: patterns.some(pattern => pattern.startsWith(join(root, paths.linkName, 'http'))),
    hasSites: files.some(([path]) => SITE_SNIPPET.test(path)),
    fillSocket: listens.find(({ file }) => file.endsWith(FILL_SNIPPET))?.address ?? null,
    hasMinTimeout: hasAtHttpLevel(nginx, 'keepalive_min_timeout'),
    isShortOfVariables:
      output.stderr.includes('optimal variables_hash') &&
      !hasAtHttpLevel(nginx, VARIABLES_SIZE.name),
    quickFiles: withoutScripts(paths.mainFile, dump),
  }
}

function meaningsOf(files: readonly (readonly [path: string, text: string])[]): Digests {
  const meanings = files.map(([path, text]) => ({ path, meaning: meaningOf(text) }))
  return Object.fromEntries(
    meanings.flatMap(({ path, meaning }) => (meaning === '' ? [] : [[path, digestOf(meaning)]])),
  )
}

function hasAtHttpLevel({ http }: HostNginx, name: string): boolean {
  return named(http.block, name).length > 0
}

/** Directives that exist only while the compiler reloads nginx. Each generation includes the file if it is there. */
export function reloadFileOf({ workDirectory }: LinkPaths): string {
  return join(workDirectory, 'reloading.conf')
}

/** When the file has last changed, and the symbolic link if it is one. Empty if it is gone. */
function timesOf(path: string): number[] {
  try {
    const own = lstatSync(path)
    return own.isSymbolicLink() ? [own.ctimeMs, statSync(path).ctimeMs] : [own.ctimeMs]
  } catch {
    return []
  }
}

function namesIn(folder: string): string[] {
  return namesInFolder(folder).filter(name => !name.startsWith('.'))
}

// Compiling our scripts takes nginx most of the time of a small test. They are no part of a generation, and nginx has accepted
// them with the operator's configuration. So the test of a generation imports an empty script in their place.

const EMPTY_SCRIPT = 'raft-nginx-empty.js'
const OUR_SNIPPET = /^snippets\/raft-nginx\/[\w-]+\.conf$/
const IMPORT = /\b(js_import raft_\w+ from) [^;]+;/g

/** For `MirroredTest.replaced`. @param dump output of `nginx -T` */
export function withoutScripts(mainFile: string, dump: string): Map<string, string> {
  const files = new Map([[EMPTY_SCRIPT, 'export default {}\n']])
  for (const [path, text] of filesOfDump(dump)) {
    const name = relative(dirname(mainFile), path)
    const changed = OUR_SNIPPET.test(name) ? text.replace(IMPORT, `$1 ${EMPTY_SCRIPT};`) : text
    if (changed !== text) files.set(name, changed)
  }
  return files
}

// Whether the operator's files differ from those that nginx has loaded. Pure.

/** A digest of each file, by its path. */
export type Digests = Readonly<Record<string, string>>

/** Equal for texts that differ only in comments, layout and quoting. Empty: the file has no directives. */
export function meaningOf(text: string): string {
  const directives = parseDirectives(text)
  return directives.length === 0 ? '' : JSON.stringify(directives.map(valuesOf))
}

function valuesOf({ name, args, block, lua }: Directive): unknown[] {
  return [[name, ...args].map(unescaped), lua ?? block?.map(valuesOf) ?? null]
}

/** The first file that only one of them has, or that differs. */
export function differingFile(one: Digests, other: Digests): string | null {
  if (one === other) return null
  const paths = [...Object.keys(one), ...Object.keys(other)]
  return paths.find(path => one[path] !== other[path]) ?? null
}

/**
 * What counts as loaded, if files were written between a load and our first look at it. Nobody knows what nginx has read in
 * those, so they count as they were at the load before.
 * @param written files and folders
 */
export function presumedLoaded(
  present: Digests,
  earlier: Digests,
  written: readonly string[],
): Digests {
  const wasWritten = (path: string) => written.includes(path)
  const wasRemoved = (path: string) =>
    !(path in present) && written.some(folder => path.startsWith(`${folder}/`))
  return Object.fromEntries([
    ...Object.entries(present).filter(([path]) => !wasWritten(path)),
    ...Object.entries(earlier).filter(([path]) => wasWritten(path) || wasRemoved(path)),
  ])
}
