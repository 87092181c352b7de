/** The deployed state machines ("modules") that a site names. */

export const MACHINE_NAME = /^[a-z0-9-]{1,32}$/
const MODULE_URL = /^machine:([a-z0-9-]{1,32})(\/[\w.~%/?&=+,:@-]*)$/

export interface MachineRoute {
  readonly name: string
  /** The path and the query. */
  readonly target: string
}

/** Parses the URL of an access service, such as `machine:keys/check`. Null if it names no module. */
export function machineRouteOf(url = ''): MachineRoute | null {
  const [, name, target] = MODULE_URL.exec(url) ?? []
  return name && target ? { name, target } : null
}

interface Location {
  readonly pool?: string | undefined
  readonly machine?: string | undefined
  readonly access?: { readonly service?: { readonly url: string } | undefined } | undefined
}

/** Whether nginx passes the location's requests on: to backends, or to a module. */
export function isProxied({ pool, machine }: Location): boolean {
  return (pool ?? machine) !== undefined
}

export function accessMachineOf({ access }: Location): string | undefined {
  return machineRouteOf(access?.service?.url)?.name
}

/** The URL of the location's access service, unless that is a module. */
export function webServiceOf({ access }: Location): URL | undefined {
  const url = access?.service?.url
  return url === undefined || machineRouteOf(url) ? undefined : new URL(url)
}

/** The modules without which the location serves nobody. */
export function machinesOf(location: Location): string[] {
  return [location.machine, accessMachineOf(location)].filter(name => name !== undefined)
}
