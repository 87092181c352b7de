/**
 * Hono's default error handler responds with `getResponse()` of any error, such as a rejection. In the early releases of Hono 4,
 * it does so only for an `HTTPException`, and takes a rejection for a bug.
 */

type ErrorHandler = (error: Error, c: ErrorContext) => unknown

interface ErrorContext {
  newResponse(body: Response['body'], init: Response): Response
}

/** Hono keeps the function of `onError`, or else its default, in `errorHandler`. */
interface HonoInsides {
  errorHandler: ErrorHandler
  basePath(path: string): object
}

/** Gives an app without `onError` the newer behaviour. Any other app stays as it is. */
export function completeDefaultErrorHandler(app: object): void {
  if (!isHono(app) || app.errorHandler !== defaultHandlerOf(app)) return
  const handle = app.errorHandler
  app.errorHandler = (error, c) => {
    if (!('getResponse' in error) || typeof error.getResponse !== 'function')
      return handle(error, c)
    const response: Response = error.getResponse()
    return c.newResponse(response.body, response)
  }
}

function isHono(app: Partial<HonoInsides>): app is HonoInsides {
  return typeof app.errorHandler === 'function' && typeof app.basePath === 'function'
}

/** The app may be of a subclass that calls `onError`. The result of `basePath` is of Hono's base class. */
function defaultHandlerOf(app: HonoInsides): ErrorHandler {
  const Base = app.basePath('/').constructor as new () => HonoInsides
  return new Base().errorHandler
}
