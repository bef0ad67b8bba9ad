import { readFileSync } from "node:fs";
import { createSecureContext, type SecureContext } from "node:tls";
import { messageOf } from "../errors.js";
import { now } from "../time.js";
import type { Files, Settings } from "./settings.js";

/** How often the files are read again, at most. */
const RELOAD_INTERVAL = 1000;

/** The access token and the certificates that were loaded at one point in time. */
export interface Identity {
  readonly token: string | undefined;
  readonly tls: SecureContext | undefined;
}

function readAll(files: Files): Files {
  const entries = Object.entries(files).map(([name, file]) => {
    try {
      return [name, file && readFileSync(file, "utf8").replace(/^\uFEFF/, "")];
    } catch (error) {
      // Leave out the path and the cause, because the application may have passed the secret itself.
      const { code = "error" } = error as NodeJS.ErrnoException;
      throw new TypeError(`\`${name}\` must be the path of a readable file, not its contents (${code})`);
    }
  });
  return Object.fromEntries(entries) as Files;
}

function identityOf({ tokenFile, ca, cert, key }: Files, given: string | undefined): Identity {
  const token = (tokenFile ?? given)?.trim();
  if (token !== undefined && !/^[ -~]+$/.test(token)) {
    throw new TypeError("the access token is empty or malformed: use one from `atomix permit token add`");
  }
  if (ca === undefined && cert === undefined) return { token, tls: undefined };
  try {
    // Node.js would ignore such a file.
    if ([ca, cert].some((pem) => pem?.includes("CERTIFICATE-----") === false))
      throw new Error("no certificate");
    return { token, tls: createSecureContext({ ca, cert, key }) };
  } catch (error) {
    const rule = "`ca`, `cert` and `key` must be in PEM format, and the key must not be encrypted";
    throw new TypeError(`can't load the TLS files (${messageOf(error)}): ${rule}`, { cause: error });
  }
}

/** Reloads the token and the certificates when their files change, so that a rotation needs no restart. */
export class Credentials {
  readonly #settings: Settings;
  readonly #warn: (message: string) => void;
  #contents: string;
  #identity: Identity;
  #readAt = now();

  constructor(settings: Settings, warn: (message: string) => void) {
    this.#settings = settings;
    this.#warn = warn;
    const files = readAll(settings.files);
    this.#contents = JSON.stringify(files);
    this.#identity = identityOf(files, settings.token);
  }

  current(): Identity {
    if (now() < this.#readAt + RELOAD_INTERVAL) return this.#identity;
    this.#readAt = now();
    try {
      const files = readAll(this.#settings.files);
      if (JSON.stringify(files) !== this.#contents) {
        this.#identity = identityOf(files, this.#settings.token);
        this.#contents = JSON.stringify(files);
      }
    } catch (error) {
      this.#warn(`the client keeps its previous credentials: ${messageOf(error)}`);
    }
    return this.#identity;
  }
}
