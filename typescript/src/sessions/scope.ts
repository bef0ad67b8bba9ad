// Tracks the guards and the transaction that the calling code runs under, because they restrict its writes.
//
// Work that is started under a guard is fenced by it. Such work is free again after a release, but remains
// fenced forever after a loss.

import { AsyncLocalStorage } from "node:async_hooks";
import type { Link } from "../link.js";
import type { Holding } from "./holding.js";

export interface Guarding {
  readonly link: Link;
  readonly holding: Holding;
}

export interface OpenTransaction {
  readonly isOver: boolean;
  belongsTo(link: Link): boolean;
}

const scopes = new AsyncLocalStorage<{ guards: Guarding[]; transactions: OpenTransaction[] }>();

export function currentGuards(): Guarding[] {
  return scopes.getStore()?.guards.filter(({ holding }) => !holding.isEnded || holding.loss()) ?? [];
}

export function currentTransactions(): OpenTransaction[] {
  return scopes.getStore()?.transactions.filter(({ isOver }) => !isOver) ?? [];
}

export function underGuard<T>(guard: Guarding, work: () => T): T {
  return scopes.run({ guards: [...currentGuards(), guard], transactions: currentTransactions() }, work);
}

export function inTransaction<T>(transaction: OpenTransaction, work: () => T): T {
  return scopes.run({ guards: currentGuards(), transactions: [...currentTransactions(), transaction] }, work);
}

/**
 * Runs `work` without the guards that the calling code runs under.
 *
 * Use this for a write that must happen even after a lock or task is lost, such as recording a failure, or to
 * start a timer or server that must outlive the guard. The cluster accepts such a write however late it is.
 */
export function unfenced<T>(work: () => T): T {
  return scopes.run({ guards: [], transactions: currentTransactions() }, work);
}
