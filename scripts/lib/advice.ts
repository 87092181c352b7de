/** Commands that messages recommend. */

import { agentUrl, DEFAULT_SHAPE, defaultDirectory, type Place } from './layout.ts'

/**
 * The command as the user has to type it, such as `scripts/cluster wipe node0 --data /tmp/sql`.
 * Without `--data` it would act on the cluster in the default directory.
 * @param directory of the cluster
 */
export function clusterCommand(directory: string, words: string): string {
  const data = directory === defaultDirectory() ? '' : ` --data ${directory}`
  return `scripts/cluster ${words}${data}`
}

/** Such as `scripts/raft-nginx status`. Without `--endpoint` it would ask node0 on the default ports. */
export function programCommand({ nodes: [first], shape }: Place, words: string): string {
  const isDefault = first?.id === 'node0' && shape.basePort === DEFAULT_SHAPE.basePort
  const endpoint = isDefault || first === undefined ? '' : ` --endpoint ${agentUrl(first)}`
  return `scripts/raft-nginx ${words}${endpoint}`
}

export function alreadyRunning(directory: string): string {
  const [status, down] = ['status', 'down'].map(words => clusterCommand(directory, words))
  return `a cluster is already running in ${directory}: use "${status}" to see it and "${down}" to stop it`
}
