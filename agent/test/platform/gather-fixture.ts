import { Gather, type GatherOptions } from '../../src/platform/gather/gather.ts'
import { NO_TREE } from '../../src/platform/gather/tree.ts'

/** By default that of node0 in a cluster without edges, whose other members do not answer. */
export function gatherOf(options: Partial<GatherOptions> = {}): Gather {
  const { node } = options
  const withoutMembers = { status: () => ({ members: [], links: [] }) }
  return new Gather({
    self: options.self ?? node?.status().id ?? 'node0',
    node: withoutMembers as unknown as GatherOptions['node'],
    send: () => Promise.reject(new Error('the other members do not exist')),
    tree: NO_TREE,
    ...options,
  })
}
