/**
 * Implements `raft-nginx ui`. It serves the cluster's web page on a local port with the operator's
 * rights (page-server.ts), opens it in the browser, and runs until Ctrl-C.
 */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { failure } from '../../cli/command-error.ts'
import { type Context, type ProcessIo, printResult } from '../../cli/context.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { servePage } from './page-server.ts'

export async function openUi(
  context: Context,
  { port = 0, open }: { readonly port?: number; readonly open: boolean },
): Promise<void> {
  const { client, contextName } = context
  // Send one request first, so that a wrong CA or token fails the command, rather than showing an
  // empty page in the browser.
  await client.expect({ method: 'GET', path: '/ui/', repeatable: true })

  // The browser is started with a temporary file that holds the secret URL. That file is deleted as
  // soon as the first request arrives.
  let removeFile = (): void => {}
  const page = await servePage({
    sender: client.sender,
    port,
    onRequest: () => removeFile(),
  }).catch(error => {
    throw failure(`cannot listen on 127.0.0.1:${port}: ${messageOf(error)}; choose another --port`)
  })

  const stop = context.interrupt()
  const cluster = contextName === null ? client.sender.endpoints[0] : `context ${contextName}`
  const text = `The page of ${cluster}, until Ctrl-C. Whoever on this host has this URL acts with your rights:\n\n  ${page.url}`
  printResult(context, { url: page.url, context: contextName }, text)
  if (open) removeFile = openBrowser(page.url, context.env)

  if (!stop.aborted) await once(stop, 'abort')
  removeFile()
  await page.close()
}

// Opens the cluster's web page in the user's browser.

/**
 * Opens the URL if this host has a browser, and ignores all failures. The URL contains a secret,
 * which other users would see in the process list. So the browser gets a private HTML file that
 * redirects to the URL. That file is put in a visible folder of the home directory, since a browser
 * installed by Snap can read neither /tmp nor hidden directories.
 * @returns a function that deletes the file
 */
function openBrowser(url: string, env: ProcessIo['env']): () => void {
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
