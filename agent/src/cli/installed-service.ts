/** Settings that an installation gives to the agent's service and not to its configuration file. */
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'

const RAFT_DIR = 'RAFT_NGINX_RAFT_DIR'

/**
 * The environment of a command that works on an agent's files. On an installed host, `raft_dir` is only in the systemd
 * unit, so a restore without it would fill a directory that the agent does not read. The caller's own variable wins.
 * @param configFile the unit is only used if it starts an agent with this file
 */
export function agentEnvironment(
  configFile: string,
  env: Readonly<Record<string, string | undefined>>,
): Readonly<Record<string, string | undefined>> {
  const file = resolve(configFile)
  // /etc/raft-nginx/agent.json → /etc/systemd/system/raft-nginx.service, also below the --root of an installation.
  // The unit of a package is in /usr/lib or /lib.
  const unit = ['..', '../../usr/lib', '../../lib']
    .map(folder => join(dirname(file), folder, 'systemd/system/raft-nginx.service'))
    .find(existsSync)
  if (env[RAFT_DIR] !== undefined || unit === undefined) return env
  const lines = readFileSync(unit, 'utf8').split('\n')
  const isItsAgent = lines.some(
    line => line.startsWith('ExecStart=') && line.endsWith(` --config ${file}`),
  )
  const start = `Environment=${RAFT_DIR}=`
  const setting = lines.find(line => line.startsWith(start))
  return isItsAgent && setting !== undefined
    ? { ...env, [RAFT_DIR]: setting.slice(start.length) }
    : env
}
