/** Paths of an installation. */

import { join } from 'node:path'
import { HOST_SETTINGS } from '../../lib/os/operators-file.ts'

export interface InstallationPaths {
  /** where scripts/install and the archive copy the package: programs, bundles, templates, examples */
  readonly share: string
  readonly command: string
  /** the agent's configuration file */
  readonly config: string
  /** the options with which the host was set up */
  readonly settings: string
  /** the operator's variables for the services */
  readonly environment: string
  readonly data: string
  /** the directory in which the service may keep scheduled backups, or below which a share is mounted for them */
  readonly backups: string
  /**
   * directory of the sockets of the agent and nginx; only the agent and nginx's group may enter it
   */
  readonly run: string
  readonly agentSocket: string
  /** exists from a change of nginx's files until the reload; not below `run`, because root writes it */
  readonly reloadPending: string
  /**
   * nginx opens it to everybody, so its directory is closed even to the user of nginx's workers. Root does that by its
   * path, so it is not below `run`, where the agent's service could put a link in its place.
   */
  readonly edgeSocket: string
  /** directory of the traffic logs; not below `run`, because nginx's master opens them as root */
  readonly traffic: string
  readonly nginx: string
  /** nginx's cache directory; null: the renderer's default */
  readonly cache: string | null
  /** all directories that may be the cache */
  readonly caches: readonly string[]
  /** directory of this host's own systemd units */
  readonly units: string
  /** directories of the units that packages bring */
  readonly packagedUnits: readonly string[]
  /** directory in which the companion keeps releases of nginx's configuration */
  readonly configSync: string
  /** link to the current release */
  readonly configSyncLink: string
  /** directory in which the compiler keeps its generations */
  readonly compiled: string
  /** link to the newest generation */
  readonly compiledLink: string
  /** directory of the access logs that sites write for themselves */
  readonly siteLogs: string
  /** the scripts that nginx uses between the unpacking of a package and its `host refresh`; see its preinst */
  readonly keptScripts: string
  readonly tmpfiles: string
  /** drop-in for nginx's own unit */
  readonly nginxUnit: string
  /** a second one, named so that the operator's override.conf takes precedence */
  readonly nginxRetry: string
}

/** Default cache directories of Debian's nginx and of nginx.org's. */
const CACHES = ['/var/lib/nginx/raft', '/var/cache/nginx/raft']

/** @param root '' for this host; otherwise all paths are below this directory */
export function installationPaths(root: string): InstallationPaths {
  const at = (path: string) => (root === '' ? path : join(root, path))
  const cache = root === '' ? null : at('/run/raft-nginx-cache')
  return {
    share: at('/usr/share/raft-nginx'),
    command: at('/usr/bin/raft-nginx'),
    config: at('/etc/raft-nginx/agent.json'),
    settings: at(`/etc/raft-nginx/${HOST_SETTINGS}`),
    environment: at('/etc/default/raft-nginx'),
    data: at('/var/lib/raft-nginx'),
    backups: at('/var/backups/raft-nginx'),
    run: at('/run/raft-nginx'),
    agentSocket: at('/run/raft-nginx/agent.sock'),
    reloadPending: at('/run/raft-nginx-reload-pending'),
    edgeSocket: at('/run/raft-nginx-fill/edge.sock'),
    traffic: at('/run/raft-nginx-traffic'),
    nginx: at('/etc/nginx'),
    caches: [...CACHES.map(at), ...(cache === null ? [] : [cache])],
    cache,
    units: at('/etc/systemd/system'),
    packagedUnits: ['/usr/lib/systemd/system', '/lib/systemd/system'].map(at),
    configSync: at('/var/lib/raft-nginx-structure'),
    configSyncLink: at('/etc/nginx/raft-structure'),
    compiled: at('/var/lib/raft-nginx-compiled'),
    compiledLink: at('/etc/nginx/raft-compiled'),
    siteLogs: at('/var/log/raft-nginx'),
    keptScripts: at('/var/lib/raft-nginx-scripts'),
    tmpfiles: at('/etc/tmpfiles.d/raft-nginx.conf'),
    nginxUnit: at('/etc/systemd/system/nginx.service.d/raft-nginx.conf'),
    nginxRetry: at('/etc/systemd/system/nginx.service.d/10-raft-nginx-retry.conf'),
  }
}

/**
 * User of the agent. Its group is that of nginx's workers, so that both can open each other's
 * sockets.
 */
export const USER = 'raft-nginx'

export const UNIT = 'raft-nginx.service'
export const COMPANION_UNIT = 'raft-nginx-companion.service'
export const RELAY_UNIT = 'raft-nginx-relay.service'
export const COMPILER_UNIT = 'raft-nginx-compiler.service'
export const UNITS = [UNIT, RELAY_UNIT, COMPILER_UNIT, COMPANION_UNIT] as const
export type Unit = (typeof UNITS)[number]

/** The gateway's files, relative to the directory of nginx.conf. */
export const CONF = 'conf.d/raft-nginx.conf'
export const EARLY_CONF = 'conf.d/0-raft-nginx.conf'
export const OWN_SERVER = 'conf.d/raft-nginx-server.conf'
export const CONFIG_SYNC_CONF = 'conf.d/raft-structure.conf'
export const SNIPPETS = 'snippets/raft-nginx'

/** Whether `path` is `folder` or lies below it. */
export function isWithin(path: string, folder: string): boolean {
  return path === folder || path.startsWith(`${folder}/`)
}
