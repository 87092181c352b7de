/** Opens the cluster's web page in the user's browser, for `raft-nginx ui` (ui.ts). */
import { spawn } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { ProcessIo } from '../../cli/context.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'

/**
 * Opens the URL if this host has a browser, and ignores all failures. The URL contains a secret,
 * which other users would see in the process list. So the browser gets a private HTML file that
 * redirects to the URL. That file is put in a visible folder of the home directory, since a browser
 * installed by Snap can read neither /tmp nor hidden directories.
 * @returns a function that deletes the file
 */
export function openBrowser(url: string, env: ProcessIo['env']): () => void {
  const { BROWSER, DISPLAY, WAYLAND_DISPLAY, SSH_CONNECTION, HOME } = env
  const defaultOpener =
    process.platform === 'darwin'
      ? !SSH_CONNECTION && 'open'
      : (DISPLAY || WAYLAND_DISPLAY) && 'xdg-open'
  const program = BROWSER || defaultOpener

  // `parsedOrNull` serves here only to turn an exception into null.
  const folder = program && HOME && parsedOrNull(() => mkdtempSync(join(HOME, 'raft-nginx-ui-')))
  if (!program || !folder) return () => {}

  const file = join(folder, 'open.html')
  const remove = (): void => rmSync(folder, { recursive: true, force: true })
  parsedOrNull(() => {
    writeFileSync(file, `<meta http-equiv="refresh" content="0; url=${url}">\n`, { mode: 0o600 })
    const { RAFT_NGINX_TOKEN: _secret, ...envWithoutToken } = env
    const options = { env: envWithoutToken, stdio: 'ignore', detached: true } as const
    spawn(program, [pathToFileURL(file).href], options)
      .on('error', remove)
      .unref()
  })
  return remove
}
