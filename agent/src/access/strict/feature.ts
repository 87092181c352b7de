/**
 * Defines the routes that read and store the cluster's setting for strict mode, for
 * `raft-nginx strict`. In strict mode, a change that looks like a mistake is refused instead of
 * causing a warning. platform/strict.ts has the overview.
 */

import { recordChange } from '../../platform/history/record.ts'
import { THROUGH_GATEWAY } from '../../platform/http/operation.ts'
import { originOf } from '../../platform/http/origin.ts'
import { FOR_ADMINS, type Request, route } from '../../platform/http/route.ts'
import { isClusterStrict, STRICT_SETTING } from '../../platform/http/strict-mode.ts'
import { catchUp } from '../../platform/records.ts'
import { STRICT_PATH, type StrictSetting, strictSetting } from '../../platform/strict.ts'
import type { Feature } from '../../server/feature.ts'

/**
 * A read waits this long for the leader to confirm that this node is up to date. After that, the
 * node responds with its own copy of the setting.
 */
const LEADER_WAIT_MS = 1_000

/**
 * By default, these routes need the role `admin`. With `needsKeys`, they work only if the engine
 * is the key-value store.
 */
const COMMON = { ...FOR_ADMINS, name: 'strict', needsKeys: true, tag: 'cluster' } as const

export const STRICT: Feature<null> = {
  routes: [
    route(`GET ${STRICT_PATH}`, {
      ...COMMON,
      permission: 'viewer',
      summary: 'Show whether the cluster refuses changes that look like mistakes.',
      reply: { description: 'The setting.', schema: strictSetting },
      // `THROUGH_GATEWAY` documents the 403 for a request that comes through nginx.
      responses: THROUGH_GATEWAY,
      examples: [{ name: 'the setting', status: 200 }],
      async handle(_: null, { api }) {
        await api.node.readBarrier(LEADER_WAIT_MS)
        return { strict: await isClusterStrict(api) }
      },
    }),
    route(`PUT ${STRICT_PATH}`, {
      ...COMMON,
      on: 'leader',
      summary: 'Set whether the cluster refuses changes that look like mistakes, or only warns.',
      body: { schema: strictSetting },
      reply: { description: 'The setting is stored.', schema: strictSetting },
      responses: {
        ...THROUGH_GATEWAY,
        503: { description: 'There is no leader; nothing was changed.' },
      },
      examples: [{ name: 'only warn', body: { strict: false }, status: 200 }],
      handle: (_: null, request) => storeSetting(request),
    }),
  ],
}

/** Stores the setting, and records the change in the history. */
async function storeSetting(request: Request<StrictSetting>): Promise<StrictSetting> {
  const { api, body } = request

  // Wait until this leader has applied all earlier writes, so that `before` is up to date.
  await catchUp(api.node)
  const before = { strict: await isClusterStrict(api) }
  if (before.strict === body.strict) return body

  const historyEntry = {
    // The origin says who has made the change.
    origin: originOf(request),
    objects: [{ kind: 'strict-mode', id: 'cluster', before, after: body }],
    summary: `switched strict mode ${body.strict ? 'on' : 'off'}`,
  }
  // The history entry and the setting are stored together. There is only one such setting, so its
  // id is empty.
  await recordChange(api.node, historyEntry, [STRICT_SETTING.set('', body)])
  return body
}
