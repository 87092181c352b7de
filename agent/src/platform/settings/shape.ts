/** The settings as a tree of keys and types. */

import { z } from 'zod'
import { settings } from './settings.ts'

/** The part of a JSON schema that names keys and types. */
export interface SettingShape {
  readonly type?: string
  readonly default?: unknown
  readonly description?: string
  /** still read, but no longer suggested */
  readonly deprecated?: boolean
  readonly properties?: Readonly<Record<string, SettingShape>>
  readonly items?: SettingShape
}

let built: SettingShape | undefined

/** Keys and types of all settings, as a tree. It is built on first use, because most commands do not need it. */
export function settingShape(): SettingShape {
  built ??= z.toJSONSchema(settings, { io: 'input' }) as SettingShape
  return built
}

/** The schema of the setting at `path`; null if there is no such setting. */
export function shapeAt(path: readonly PropertyKey[]): SettingShape | null {
  let shape: SettingShape | undefined = settingShape()
  for (const key of path) {
    const properties: Readonly<Record<string, SettingShape>> = shape?.properties ?? {}
    if (typeof key === 'number') shape = shape?.items
    else shape = Object.hasOwn(properties, key) ? properties[String(key)] : undefined
  }
  return shape ?? null
}
