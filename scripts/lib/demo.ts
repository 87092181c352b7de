/** Starts and resets the cluster of `run` and `cluster`, so that no failed command is in the way of the next one. */

import { existsSync, rmSync } from 'node:fs'
import { isDeepStrictEqual } from 'node:util'
import { writeAgentConfig } from './agent-server.ts'
import { DEFAULT_SHAPE, type Place, placeOf, savedPlace, savePlace, shapeFile } from './layout.ts'
import { isRunning, type Up, upWithRules } from './operations.ts'

/** Like `up`, but options with which the cluster does not start are not saved. */
export async function startDemo(place: Place, signal: AbortSignal): Promise<Up> {
  const before = savedPlace(place.directory)
  const created = [shapeFile(place.directory), ...place.nodes.map(node => node.directory)].filter(
    path => !existsSync(path),
  )
  try {
    return await upWithRules(place, { signal })
  } catch (error) {
    const isSaved = !isDeepStrictEqual(savedPlace(place.directory)?.shape, before?.shape)
    // If the cluster runs, another command has started it meanwhile.
    if (!isSaved || isRunning(place)) throw error
    for (const path of created) rmSync(path, { recursive: true, force: true })
    if (before !== null) restoreOptions(before)
    throw error
  }
}

function restoreOptions(place: Place): void {
  savePlace(place)
  for (const node of place.nodes) writeAgentConfig(place, node)
}

/** The cluster in a directory, also if its saved options are damaged; null if there is none. */
export function placeToReset(directory: string): Place | null {
  try {
    return savedPlace(directory)
  } catch {
    const place = placeOf(directory, DEFAULT_SHAPE)
    savePlace(place)
    return place
  }
}
