// tier: rest

/** What a failed HTTP-01 validation is blamed on. */
import t from 'tap'
import { httpAdvice } from '../../../src/sites/certificates/validation.ts'

const URL = 'http://shop.example/.well-known/acme-challenge/403'

t.match(httpAdvice(`203.0.113.10: Invalid response from ${URL}: 403`), 'the deny list')
t.match(httpAdvice(`Non-200 status code from HTTP: ${URL} returned 429`), 'a rate limit')
t.match(httpAdvice(`Invalid response from ${URL}: 404`), 'Port 80 of this name')
t.match(httpAdvice(`Invalid response from ${URL}: 404`, true), 'must point at the gateways')
