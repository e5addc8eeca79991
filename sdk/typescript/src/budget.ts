const BURST = 100;
const PER_SECOND = 10;
const PER_ANSWER = 0.2;

/**
 * Limits the retries of all calls of one client, so that they cannot keep an overloaded cluster down.
 * It is a token bucket. A retry takes a token, and gets it back if it is answered.
 */
export class RetryBudget {
  private tokens = BURST;
  private refilled = performance.now();

  /** Takes a token for one retry, or returns false if there is none. */
  take(): boolean {
    const now = performance.now();
    this.tokens = Math.min(BURST, this.tokens + (PER_SECOND * (now - this.refilled)) / 1000);
    this.refilled = now;
    if (this.tokens < 1) return false;
    this.tokens--;
    return true;
  }

  answered(tookToken: boolean): void {
    this.tokens = Math.min(BURST, this.tokens + PER_ANSWER + Number(tookToken));
  }
}
