/**
 * The id of a route that sends commands to the leader is `NODE PROCESS REQUEST`. The beginning of an id, with its space, names a
 * *group*: all routes of that node or process.
 */

export function routesOf(...owner: [node: string, process?: string]): string {
  return `${owner.join(' ')} `
}

export function isRouteGroup(id: string): boolean {
  return id.endsWith(' ')
}
