/**
 * Defines the interface between the agent and its features, such as keys, backups and sites. Each
 * feature has a folder with two entry points: `feature.ts` for the agent and `commands.ts` for
 * the command line. Other folders import only these two files. `main/store-features.ts` and
 * `main/site-manager-features.ts` list the features, and give each the services of the others that it needs.
 *
 * A feature's *service* is the object that its `start` returns. The agent passes the service to the
 * feature's routes and hooks, in this order:
 *
 *     start ─► HTTP server listens ─► serving ─► agent.stopping ─► last response ─► close
 */
import type { Api, MountedFeature } from './http/exchange.ts'
import type { Refusal } from './http/reply.ts'
import type { Binding, Request, RouteOf } from './http/route.ts'
import type { Metrics } from './metrics.ts'

/**
 * One feature. `Needs` is what its list in `main/` passes to `start`, usually the services of other
 * features. `Host` is what that process gives to all its features.
 */
export interface Feature<Service, Needs, Host> {
  /** The routes, in the order of the OpenAPI document. */
  readonly routes: readonly RouteOf<Service>[]
  /**
   * Creates the service, or returns null if the feature is off on this node. A feature that has
   * only routes needs no `start`.
   */
  readonly start?: (agent: Host, needs: Needs) => Service | null | Promise<Service | null>
  /** The response of the feature's routes while the feature is off. */
  readonly off?: Refusal
  /** Converts an error that one of the feature's routes throws into a response. */
  readonly replyFor?: Binding<Service>['replyFor']
  /** Called once the HTTP server listens. */
  readonly serving?: (service: Service, api: Api) => void
  /** Called after the last response, before the node stops. */
  readonly close?: (service: Service) => Promise<void>
  /**
   * The feature's field in `/status`. `field` is its name, and `schema` documents it. The function
   * `of` returns the field's value. While the feature is off, the value is null.
   */
  readonly status?: Omit<NonNullable<MountedFeature['status']>, 'of'> & {
    readonly of: (service: Service, request: Pick<Request, 'incoming' | 'caller'>) => object | null
  }
  /** Returns the feature's line in `/readyz?verbose`. */
  readonly readiness?: (service: Service) => ReturnType<MountedFeature['readiness']>
  /** Adds the feature's metrics to a response of `/metrics`. */
  readonly metrics?: (service: Service, into: Metrics) => void
}

/**
 * Binds a feature's routes and hooks to its service, and returns them in the form that the HTTP
 * server uses. If the feature is off, its routes respond with `off` and its hooks do nothing.
 */
export function mount<Service>(
  feature: Feature<Service, never, never>,
  service: Service | null,
): MountedFeature {
  const { routes, start, off = null, replyFor = () => null, status } = feature
  const isOn = start === undefined || service !== null
  // The service can be null here only if the feature is off, or has no `start`.
  const running = service as Service
  const binding = { service: running, off: isOn ? null : off, replyFor }
  const { serving, close, readiness, metrics }: Partial<typeof feature> = isOn ? feature : {}

  return {
    routes: routes.map(route => ({ ...route, ...route.bind(binding) })),
    serving: api => serving?.(running, api),
    close: async () => close?.(running),
    status: status
      ? { ...status, of: request => (isOn ? status.of(running, request) : null) }
      : null,
    readiness: () => readiness?.(running) ?? null,
    metrics: into => metrics?.(running, into),
  }
}

/** Calls each function when the agent begins to stop. */
export function untilStopping(
  { stopping }: { readonly stopping: AbortSignal },
  ...stops: (() => void)[]
): void {
  for (const stop of stops) stopping.addEventListener('abort', () => stop())
}
