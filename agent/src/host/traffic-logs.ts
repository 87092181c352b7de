/** The traffic logs of an installed host. After a boot, systemd-tmpfiles creates the same. */

import { mendTrafficFiles, TRAFFIC_MODES, trafficFiles } from '../nginx/traffic-logs.ts'
import { folderStep } from './account.ts'
import { must } from './programs.ts'
import { checkStep, type Step } from './steps.ts'

/** @param group that of nginx's workers and the agent; null: the files keep the group of this process */
export function trafficLogSteps(directory: string, group: string | null): Step[] {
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
