/** Builds a front end with a tool from npm, and opens it in Chromium. */
import { execFile } from 'node:child_process'
import { symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { Test } from 'tap'
import { NPM_FOLDER } from '../../../../scripts/lib/applications.ts'
import { BROWSER, openTab, type Tab } from '../../ui/browser.ts'
import type { Deployment } from './deployment.ts'

export async function build(app: Deployment, tool: string, ...args: string[]): Promise<void> {
  symlinkSync(join(NPM_FOLDER, 'node_modules'), app.path('node_modules'))
  const program = app.path(`node_modules/.bin/${tool}`)
  await promisify(execFile)(process.execPath, [program, ...args], { cwd: app.folder })
}

export function openBrowser(t: Test, app: Deployment): Promise<Tab> {
  return openTab(t, BROWSER ?? '', new URL(app.url).hostname)
}
