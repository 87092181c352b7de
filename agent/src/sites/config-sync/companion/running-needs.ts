/** Follows what the files that nginx runs need of this host, cheaply enough to be asked every few seconds. */

import { lstatSync, realpathSync, statSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { filesOfDump } from '../../../nginx/config/dump.ts'
import type { LinkPaths } from '../../../nginx/mirrored-test.ts'
import { isWithin } from '../../../platform/settings/installation-paths.ts'
import type { BoundAddress } from '../../compiler/site-renderer.ts'
import type { HostNeed } from '../api-types.ts'
import { type ComparedHost, differencesOf } from './host-differences.ts'
import { distinctNeeds, needsOf } from './host-needs.ts'

/** The needs of each file that nginx reads, by its path, without the compiler's files. */
export type NeedsByFile = ReadonlyMap<string, readonly HostNeed[]>

/** These hardly change once they are met, and most take another program to compare. */
const LASTING = new Set(['user', 'pid', 'port'])

export function compiledLinkOf({ mainFile }: LinkPaths): string {
  return join(dirname(mainFile), 'raft-compiled')
}

/** @param dump output of `nginx -T` */
export function needsInDump(dump: string, paths: LinkPaths): NeedsByFile {
  const link = compiledLinkOf(paths)
  const compiled = [link, parsedOrNull(() => dirname(realpathSync(link))) ?? link]
  const files = [...filesOfDump(dump)].filter(
    ([path]) => !compiled.some(folder => isWithin(path, folder)),
  )
  // A file of a pushed directory is named without its release.
  const nameOf = (path: string) =>
    isWithin(path, paths.workDirectory) ? path.split('/').slice(-2).join('/') : path
  return new Map(files.map(([path, text]) => [path, needsOf(text, nameOf(path))]))
}

export class RunningNeeds {
  /** The TCP sockets of all files. */
  readonly listens: readonly BoundAddress[]
  readonly #files: readonly string[]
  readonly #since = Date.now()
  #needs: readonly HostNeed[]

  /** @param isFollowed by its path, whether config sync answers for a file */
  constructor(all: NeedsByFile, isFollowed: (path: string) => boolean) {
    this.listens = [...all.values()]
      .flat()
      .flatMap(({ kind, values: [transport, address = '', port] }) =>
        kind === 'port' && transport === 'tcp' ? { address, port: Number(port) } : [],
      )
    this.#files = [...all.keys()].filter(path => isFollowed(path) && all.get(path)?.length)
    this.#needs = distinctNeeds(this.#files.flatMap(path => all.get(path) ?? []))
  }

  /** Whether somebody has edited or removed one of the files on this host. */
  get isOutdated(): boolean {
    return this.#files.some(path => {
      const changedAt = parsedOrNull(() =>
        Math.max(lstatSync(path).ctimeMs, statSync(path).ctimeMs),
      )
      return changedAt === null || (changedAt > this.#since + 1 && changedAt <= Date.now())
    })
  }

  async unmetOn(host: ComparedHost): Promise<string[]> {
    const differences = await differencesOf(this.#needs, host)
    const unmet = new Set(differences.map(({ kind }) => kind))
    this.#needs = this.#needs.filter(({ kind }) => !LASTING.has(kind) || unmet.has(kind))
    return differences.map(({ text }) => `this host ${text}`)
  }
}
