// Requests to /api/v1, the token, and the stream of live updates.

import { query } from "./address.js";

const RETRY_MS = 3000;
/** The server sends something every five seconds. */
const SILENCE_MS = 15000;

/** A request that the server rejected. */
export class Rejected extends Error {
  /** @param {number} status @param {Api["Problem"]} problem */
  constructor(status, problem) {
    super(problem.error);
    this.status = status;
    this.problem = problem;
  }
}

/** The token lasts as long as the tab. */
export const hasToken = () => sessionStorage.getItem("token") !== null;
export const signOut = () => sessionStorage.removeItem("token");

/** Keeps the token if the server accepts it. @param {string} token */
export async function signIn(token) {
  await request("/overview", { headers: { authorization: "Bearer " + token.replace(/[^ -~]/g, "?") } });
  sessionStorage.setItem("token", token);
}

/**
 * @template {keyof Paths} P
 * @param {P} path @param {Params} params @param {AbortSignal} [signal]
 * @returns {Promise<Answer<P>>}
 */
export async function get(path, params = {}, signal) {
  return (await request(path + query(params), { signal })).json();
}

/** @param {string} path @param {Params} params @param {AbortSignal} [signal] */
export const post = async (path, params = {}, signal) =>
  (await request(path + query(params), { method: "POST", signal })).json();

/**
 * Receives overviews while the tab is visible: a browser has only six connections for all tabs.
 * @param {(overview: Api["Overview"]) => void} received
 * @param {(error: unknown) => void} failed
 */
export async function follow(received, failed) {
  for (;;) {
    while (document.hidden)
      await new Promise((go) => document.addEventListener("visibilitychange", go, { once: true }));
    try {
      await receive(received);
    } catch (error) {
      if (!document.hidden) failed(error);
      if (error instanceof Rejected && error.status === 401) return;
    }
    if (!document.hidden) await new Promise((go) => setTimeout(go, RETRY_MS));
  }
}

/** `EventSource` can't send a token. @param {(overview: Api["Overview"]) => void} received */
async function receive(received) {
  const stop = new AbortController();
  const abort = () => stop.abort();
  document.addEventListener("visibilitychange", abort, { signal: stop.signal });
  let silence = setTimeout(abort, SILENCE_MS);
  try {
    const reader = (await request("/live", { signal: stop.signal })).body?.getReader();
    const decoder = new TextDecoder();
    for (let rest = "", part; (part = await reader?.read()) && !part.done;) {
      clearTimeout(silence);
      silence = setTimeout(abort, SILENCE_MS);
      const lines = (rest + decoder.decode(part.value, { stream: true })).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines) if (line.startsWith("data:")) received(JSON.parse(line.slice(5)));
    }
  } finally {
    clearTimeout(silence);
    abort();
  }
}

/** @param {string} path @param {RequestInit} options */
async function request(path, options) {
  const headers = hasToken() ? { authorization: "Bearer " + sessionStorage.getItem("token") } : undefined;
  const response = await fetch("api/v1" + path, { headers, ...options });
  if (!response.ok) throw new Rejected(response.status, await response.json());
  return response;
}
