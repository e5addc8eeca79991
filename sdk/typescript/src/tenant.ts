/**
 * Keeps the retries of a command in the tenant in which it may have been executed. Its key is unknown in any other
 * tenant, to which a new token or a changed rule can lead. Tenants are escaped as in the header Writ-Tenant.
 */

/** The tenant that a node has named for a token. */
export interface TokenTenant {
  readonly token: string;
  readonly tenant: string;
}

/** The tenant that the retries of one command expect, in a client that cannot learn its tenant beforehand. */
export class TenantPin {
  private tenant = "";
  /**
   * The token of the attempt in doubt, if the tenant is known only from an earlier token. Retries with it expect nothing,
   * because it may have been meant to change the tenant.
   */
  private unconfirmed: string | undefined;

  /** Returns the tenant that an attempt with the token expects, or an empty text. */
  expected(token: string): string {
    return token === this.unconfirmed ? "" : this.tenant;
  }

  /** Pins the tenant after an attempt, from its answer, or else from what the client knew before it. */
  set(token: string, answered: string, known: TokenTenant | undefined): void {
    if (this.expected(token)) return;
    if (answered) {
      this.tenant = answered;
      this.unconfirmed = undefined;
    } else if (known && !this.tenant) {
      this.tenant = known.tenant;
      this.unconfirmed = known.token === token ? undefined : token;
    }
  }
}
