/** Lists the files of raft-nginx on this host, and the usual ways to them, which the sandbox keeps from state machines. They need not exist. */
import { basename, dirname, join, resolve } from 'node:path'
import { operatorsFileOf } from '../../../../lib/os/operators-file.ts'
import { PACKAGE_ROOT } from '../../../../lib/os/package-files.ts'
import { privateTmpPath } from '../../../../lib/os/temporary-directory.ts'
import type { Config } from '../../../../platform/settings/config.ts'
import { installationPaths } from '../../../../platform/settings/installation-paths.ts'
import { BWRAP_FILES } from './bubblewrap.ts'
import { ancestorsOf, type Places } from './mounts.ts'

const INSTALLED = installationPaths('')
/** Only these parts of the package are read-only, because a checkout is also the working directory of the demo. */
const PROGRAM = ['agent', 'build', 'nginx', 'njs', 'node_modules', 'scripts', 'package.json']
/** What the demo and `dev` keep beside a node's directory or socket. */
const OF_LOCAL_CLUSTER = /^(?:node\d+\b|tls-|peer-secret|cluster\.json|certificates\.key)/
/**
 * Where distributions keep the sockets of FastCGI and uwsgi. A machine has nginx's group, and could run code through them as a
 * user who reads the sites' keys.
 */
const CGI_PLACES = ['/run/php', '/run/php-fpm', '/run/uwsgi', '/run/fcgiwrap']

export function ownPlaces(config: Config): Places {
  const { NOTIFY_SOCKET, NODE_EXTRA_CA_CERTS, SSL_CERT_FILE } = process.env
  const isLocalCluster = /^node\d+$/.test(basename(dirname(config.file)))
  return {
    hidden: absolute([
      config.raftDir,
      config.log.dir,
      config.traffic.directory,
      config.certificates.dnsHook,
      privateTmpPath(),
      dirname(INSTALLED.config),
      dirname(INSTALLED.edgeSocket),
      INSTALLED.environment,
      INSTALLED.data,
      INSTALLED.backups,
      INSTALLED.run,
      INSTALLED.compiled,
      INSTALLED.configSync,
      ...INSTALLED.caches,
      // A message to this socket can make systemd kill the agent.
      NOTIFY_SOCKET,
      ...CGI_PLACES,
    ]),
    files: absolute([
      config.file,
      operatorsFileOf(config.file),
      config.server.socket,
      config.edge.socket,
      ...keyFiles(config),
      isLocalCluster ? dirname(config.file) : null,
    ]),
    sockets: ['/run/fcgiwrap.socket'],
    runtime: '/run',
    neighbours: isLocalCluster ? OF_LOCAL_CLUSTER : null,
    readOnly: absolute([
      ...PROGRAM.map(name => join(PACKAGE_ROOT, name)),
      ...ancestorsOf(PACKAGE_ROOT).filter(path => basename(path) === 'node_modules'),
      process.execPath,
      ...BWRAP_FILES,
      INSTALLED.share,
      INSTALLED.command,
      INSTALLED.nginx,
      INSTALLED.siteLogs,
      INSTALLED.keptScripts,
      INSTALLED.tmpfiles,
      INSTALLED.units,
      ...INSTALLED.packagedUnits,
      // The files of a control group can freeze and kill its processes.
      '/sys/fs/cgroup',
      ...[NODE_EXTRA_CA_CERTS, SSL_CERT_FILE].map(path => path && resolve(path)),
    ]),
  }
}

function keyFiles({ peers, caKey, certificates, tree, nodes }: Config): MaybePath[] {
  const files = [caKey, certificates.keyFile, tree.keyFile]
  if (peers?.kind !== 'certificates') return [...files, peers?.file]
  // "tls init" writes the keys of the CA and of all nodes into one directory.
  const others = ['ca', ...nodes.map(({ id }) => id)].map(id => join(peers.key, `../${id}.key`))
  return [...files, peers.ca, peers.cert, peers.key, ...others]
}

type MaybePath = string | null | undefined

function absolute(paths: readonly MaybePath[]): string[] {
  return paths.flatMap(path => (path?.startsWith('/') ? path : []))
}
