/** The deployed state machines ("machines") that a site names. */

export const MACHINE_NAME = /^[a-z0-9-]{1,32}$/
const MACHINE_URL = /^machine:([a-z0-9-]{1,32})(\/[\w.~%/?&=+,:@-]*)$/

export interface MachineRoute {
  readonly name: string
  /** The path and the query. */
  readonly target: string
}

/** Parses the URL of an access service, such as `machine:keys/check`. Null if it names no machine. */
export function machineRouteOf(url = ''): MachineRoute | null {
  const [, name, target] = MACHINE_URL.exec(url) ?? []
  return name && target ? { name, target } : null
}

interface Location {
  readonly pool?: string | undefined
  readonly machine?: string | undefined
  readonly access?: { readonly service?: { readonly url: string } | undefined } | undefined
}

/** Whether nginx passes the location's requests on: to backends, or to a machine. */
export function isProxied({ pool, machine }: Location): boolean {
  return (pool ?? machine) !== undefined
}

export function accessMachineOf({ access }: Location): string | undefined {
  return machineRouteOf(access?.service?.url)?.name
}

/** The URL of the location's access service, unless that is a machine. */
export function webServiceOf({ access }: Location): URL | undefined {
  const url = access?.service?.url
  return url === undefined || machineRouteOf(url) ? undefined : new URL(url)
}

/** The machines without which the location serves nobody. */
export function machinesOf(location: Location): string[] {
  return [location.machine, accessMachineOf(location)].filter(name => name !== undefined)
}
