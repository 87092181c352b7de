/**
 * Collects the files for `config-sync push /etc/nginx`: the files that this host's nginx reads
 * according to `nginx -T`, their symbolic links, and certbot's certificates. A file may refer to a
 * path that cannot be pushed, such as a `root` directory. Those paths are collected in `needs`. The
 * first folder of a pushed name says how the file is installed:
 *
 *     etc/nginx/sites-available/shop              a file that everybody may read
 *     etc-root/letsencrypt/live/shop/privkey.pem  a file that only root may read
 *     links/nginx/sites-enabled/shop              a symbolic link; its value is the target
 */

import { existsSync, lstatSync, readFileSync, readlinkSync } from 'node:fs'
import { dirname, isAbsolute, join, relative, resolve } from 'node:path'
import { failure } from '../../../../cli/command-error.ts'
import { isFile, isThere } from '../../../../host/file-steps.ts'
import { installedSettings } from '../../../../host/settings.ts'
import { filesMatching, filesOfDump } from '../../../../shared/nginx/config/dump.ts'
import {
  type Directive,
  flatten,
  parseDirectives,
  unescaped,
} from '../../../../shared/nginx/config/syntax.ts'
import { refusalOf, testInPlace } from '../../../../shared/nginx/mirrored-test.ts'
import { installationPaths, isWithin } from '../../../../store/config/installation-paths.ts'
import { COMPANION_DEFAULTS } from '../companion/command.ts'
import { isInCertbotFolder } from '../companion/host-files.ts'
import { FOLDER_BY_READERS, readersOfFile } from '../companion/readers.ts'
import { hostPathOf, isGenerated } from '../companion/release-files.ts'
import type { Files } from '../revisions/files.ts'

export interface NginxFolder {
  readonly folder: string
  readonly files: Files
  /** Maps each file name to the paths that the file needs and that are not pushed. */
  readonly needs: ReadonlyMap<string, readonly string[]>
}

/** Directives whose last argument is a file, which is relative to nginx's folder. */
const READS_FILE =
  /^(?:include|auth_basic_user_file|js_import|js_preload_object|\w*ssl_(?:\w*certificate(?:_key)?|crl|dhparam|\w+_file|session_ticket_key))$/
/** Directives whose first argument is a file or directory that must exist. */
const READS_PATH = /^(?:root|alias|load_module|js_path|geoip_\w+)$/
/** nginx creates these files and directories, but not their parents. */
const WRITES_PATH = /^(?:(?:access|error)_log|\w+_(?:cache|temp)_path)$/
const DEFAULT_SITE = 'sites-enabled/default'

export function isNginxFolder(directory: string): boolean {
  return isFile(join(directory, 'nginx.conf'))
}

/**
 * Reads the files to push from nginx's folder.
 * @param stored the file names in the cluster. A stored file that still exists here is pushed again
 * even if nginx no longer reads it. Otherwise the push would delete it on all hosts.
 * @param isExcluded whether a file is each host's own
 * @throws CommandError if nginx rejects the files
 */
export async function readNginxFolder(
  directory: string,
  stored: Iterable<string>,
  isExcluded: (path: string) => boolean = () => false,
): Promise<NginxFolder> {
  const folder = resolve(directory)
  const mainFile = join(folder, 'nginx.conf')
  // `installationPaths` takes the directory below which raft-nginx is installed. That is the empty string if the folder
  // is /etc/nginx.
  const installation = installationPaths(folder.replace(/\/etc\/nginx$/, ''))
  const binary = installedSettings(installation)?.nginx ?? COMPANION_DEFAULTS.nginx
  const output = await testInPlace({ binary, mainFile, prefix: null, pidFile: null }, '-T')
  if (!output.ok) {
    const hint = process.getuid?.() === 0 ? '' : '\nRun this command with sudo'
    throw failure(`nginx rejects ${mainFile}:\n${refusalOf(output).trim()}${hint}`)
  }

  // The dump is the output of `nginx -T`: the text of each file that nginx has read, by path.
  const dump = filesOfDump(output.stdout)
  const collector = new FileCollector(folder, dump, isExcluded)
  for (const [path, text] of dump) collector.addConfiguration(path, text)
  // `hostPathOf` turns a pushed name such as `etc/nginx/a.conf` into its path on this host.
  for (const name of stored) collector.add(hostPathOf(name, folder))

  // Debian enables its default site on every new host, where it would conflict with the operator's
  // default server. If the default site is disabled here, an empty value removes its link on the
  // other hosts too.
  if (isFile(join(folder, 'sites-available/default')) && !isThere(join(folder, DEFAULT_SITE)))
    collector.files.set(`links/nginx/${DEFAULT_SITE}`, Buffer.alloc(0))
  return { folder, files: new Map([...collector.files].sort()), needs: collector.needs }
}

class FileCollector {
  readonly files = new Map<string, Buffer>()
  readonly needs = new Map<string, string[]>()
  readonly #folder: string
  readonly #isExcluded: (path: string) => boolean
  readonly #certbotFolder: string
  readonly #dump: ReadonlyMap<string, string>

  /** @param dump the files that nginx has read */
  constructor(
    folder: string,
    dump: ReadonlyMap<string, string>,
    isExcluded: (path: string) => boolean,
  ) {
    this.#isExcluded = isExcluded
    this.#dump = dump
    this.#folder = folder
    this.#certbotFolder = hostPathOf('etc/letsencrypt', folder)
  }

  /**
   * Adds a configuration file and the files that it refers to, and records in `needs` the paths
   * that cannot be pushed.
   */
  addConfiguration(path: string, text: string): void {
    const names = this.add(path)
    if (names.length === 0) return
    const paths = flatten(parseDirectives(text)).flatMap(directive => this.#pathsIn(directive))
    const outside = paths.filter(
      referenced => existsSync(referenced) && !this.#isCovered(referenced),
    )
    for (const name of names) this.#addNeeds(name, outside)
  }

  /**
   * Adds a file; for a symbolic link, also its target.
   * @returns the names of the file and of the links that lead to it; none if it cannot be pushed
   */
  add(path: string): string[] {
    if (!isFile(path) || this.#isGeneratedFile(path) || this.#isExcluded(path)) return []
    if (isWithin(path, this.#certbotFolder))
      return [this.#setFile(`letsencrypt/${relative(this.#certbotFolder, path)}`, path)]
    if (!isWithin(path, this.#folder)) return []

    const name = `nginx/${relative(this.#folder, path)}`
    // A link in certbot's folder is pushed as a plain file, because other hosts lack its target.
    if (!lstatSync(path).isSymbolicLink() || isInCertbotFolder(path))
      return [this.#setFile(name, path)]

    const link = this.#set(`links/${name}`, readlinkSync(path, 'buffer'))
    const target = resolve(dirname(path), readlinkSync(path))
    const targetNames = this.add(target)
    if (targetNames.length === 0) this.#addNeeds(link, [target])
    return [link, ...targetNames]
  }

  /** Adds a file if it can be pushed. Returns whether the other hosts will have it. */
  #isCovered(path: string): boolean {
    return this.#isGeneratedFile(path) || this.add(path).length > 0
  }

  /** Tells whether raft-nginx writes this file itself on every host, so that it is not pushed. */
  #isGeneratedFile(path: string): boolean {
    return isWithin(path, this.#folder) && isGenerated(relative(this.#folder, path))
  }

  /** Returns the paths that a directive refers to. Arguments with variables are ignored. */
  #pathsIn({ name, args }: Directive): string[] {
    const words = args.map(unescaped).filter(word => !word.includes('$'))
    const [first = ''] = words
    if (READS_FILE.test(name)) {
      const path = resolve(this.#folder, words.at(-1) ?? '')
      if (!/[*?[]/.test(path)) return words.length > 0 ? [path] : []
      // A glob pattern is expanded to the files that it matches on this host, so that each file is pushed or checked.
      // nginx accepts a pattern that matches nothing, so a gateway without those files would silently run without their
      // `server` blocks.
      return filesMatching(this.#dump, path).filter(file => !this.#isExcluded(file))
    }
    if (READS_PATH.test(name) && isAbsolute(first)) return [first]
    if (WRITES_PATH.test(name) && isAbsolute(first)) return [dirname(first)]
    const socket = /^(?:\w+:\/\/)?unix:(\/[^:]+)/.exec(first)?.[1]
    return socket === undefined || name === 'listen' ? [] : [socket]
  }

  /**
   * Adds a regular file, and returns its pushed name. That name begins with `etc`, `etc-workers` or
   * `etc-root`, according to who may read the file.
   */
  #setFile(name: string, path: string): string {
    const top = FOLDER_BY_READERS[readersOfFile(path, this.#folder)]
    return this.#set(`${top}/${name}`, readFileSync(path))
  }

  #set(name: string, content: Buffer): string {
    this.files.set(name, content)
    return name
  }

  #addNeeds(name: string, paths: readonly string[]): void {
    this.needs.set(name, [...(this.needs.get(name) ?? []), ...paths])
  }
}
