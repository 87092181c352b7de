/** Tracks the routes on other voters that send their commands to this leader. */
import type { NodeStatus } from '../../../store/api/node-api.ts'
import { isRouteGroup, OpenRoutes, routesOf } from '../../shared/open-routes.ts'
import type { EndedRoute } from './leader-protocol.ts'

export class RemoteRoutes {
  /** The routes that a deployment waits for. */
  readonly open: OpenRoutes<string>
  readonly #tellProcess: (id: string) => void
  #connected: readonly string[] = []

  /** @param tellProcess calls `ProcessEnd.routeOver` */
  constructor(now: () => number, tellProcess: (id: string) => void) {
    this.open = new OpenRoutes(now)
    this.#tellProcess = tellProcess
  }

  noteEnd({ id, isOver }: Omit<EndedRoute, 'name'>): void {
    if (isRouteGroup(id)) this.open.deleteIf(route => route.startsWith(id))
    else this.open.delete(id)
    if (isOver) this.#tellProcess(id)
  }

  /** An agent that has gone sends no notice for its routes. Only the next leader gets notices once this node no longer leads. */
  update({ role, links }: Pick<NodeStatus, 'role' | 'links'>): void {
    if (role !== 'leader') this.open.clear()
    const connected = links.filter(link => link.connected).map(link => link.peer as string)
    for (const peer of this.#connected)
      if (!connected.includes(peer)) this.noteEnd({ id: routesOf(peer), isOver: true })
    this.#connected = connected
    // The last commands of such an agent may run only after it has gone.
    for (const { peer } of links.filter(link => !link.connected))
      this.noteEnd({ id: routesOf(peer) })
  }
}
