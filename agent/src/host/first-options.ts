import { existsSync } from 'node:fs'
import { join } from 'node:path'
import {
  COMPANION_UNIT,
  CONF,
  type InstallationPaths,
  SNIPPETS,
  UNIT,
} from '../platform/settings/installation-paths.ts'
import { bytesAsText } from './file-steps.ts'

/** Reads the options of a host without host.json, as 1.0.0 has installed it, from its rendered files. */
export function optionsOfFirstRelease({ nginx, units }: InstallationPaths): object | null {
  if (!existsSync(join(units, UNIT)) || !existsSync(join(nginx, CONF))) return null
  const find = (name: string, pattern: RegExp) => pattern.exec(bytesAsText(join(nginx, name)))?.[1]
  const hasMemoryReads = find(CONF, /^(include) \S+edge-http\.conf/m) !== undefined
  return {
    writeMode: find(`${SNIPPETS}/server.conf`, /^set \$raft_write_mode (\w+);/m),
    writeRate: find(CONF, /zone=raft_writes:\w+ rate=(\d+)/) ?? '0',
    edgeReads: hasMemoryReads
      ? find(`${SNIPPETS}/edge-http.conf`, /^js_shared_dict_zone zone=\w+:(\d+m)/m)
      : 'off',
    structure: existsSync(join(units, COMPANION_UNIT)),
  }
}
