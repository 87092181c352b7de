/**
 * Deployed state machines run code on the host, so only root on a host can agree to them: by `--allow-machines`, or by the setting
 * `allow_machines`. A new node takes that setting from neither the cluster nor a backup.
 */

import type { Config } from '../framework/config/config.ts'
import type { RawSettings } from '../framework/config/overrides.ts'
import type { Host } from './host.ts'
import type { GivenSettings } from './settings.ts'

/** Off is written as no setting, which a release before 1.5 can read too. @param text of a valid agent.json */
export function withMachineConsent(text: string, { allowMachines }: GivenSettings): string {
  if (allowMachines === undefined) return text
  const { allow_machines: before, ...others } = JSON.parse(text)
  if (before === (allowMachines || undefined)) return text
  const settings = { ...others, ...(allowMachines && { allow_machines: true }) }
  return `${JSON.stringify(settings, null, 2)}\n`
}

/** For the settings that a voter offers to a new node. */
export function withoutMachineConsent({ allow_machines: _, ...others }: RawSettings): RawSettings {
  return others
}

/** @throws Error if the service's environment would undo the option */
export function checkMachineConsent(host: Host, config: Config, given: GivenSettings): void {
  const isAllowed = config.allowMachines === true
  if (given.allowMachines === undefined || given.allowMachines === isAllowed) return
  throw new Error(
    `RAFT_NGINX_ALLOW_MACHINES in ${host.places.environment} overrides the option: remove that line`,
  )
}
