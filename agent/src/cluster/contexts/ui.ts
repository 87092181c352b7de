/**
 * Implements `raft-nginx ui`. It serves the cluster's web page on a local port with the operator's
 * rights (page-server.ts), opens it in the browser, and runs until Ctrl-C.
 */
import { once } from 'node:events'
import { failure } from '../../cli/command-error.ts'
import { type Context, printResult } from '../../cli/context.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { openBrowser } from './browser.ts'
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
