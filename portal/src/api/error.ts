import type { Schema } from './client';

/** A failed call: the node's problem document, or `offline` if there was no response from the node. */
export class ApiError extends Error {
  readonly status: number;
  readonly code: string;
  readonly problem: Partial<Schema['Problem']>;

  constructor(status: number, problem: Partial<Schema['Problem']>) {
    super(problem.detail ?? '');
    this.status = status;
    this.code = problem.code ?? 'offline';
    this.problem = problem;
  }

  static async of(response: Response): Promise<ApiError> {
    // A proxy in front of the node sends its errors in another format.
    const fallback = { code: response.status === 413 ? 'too_large' : undefined, detail: `HTTP ${response.status}` };
    const problem = (await response.json().catch(() => null)) as Partial<Schema['Problem']> | null;
    return new ApiError(response.status, problem?.code ? problem : fallback);
  }

  get retryable(): boolean {
    return this.code === 'offline' || this.problem.retryable === true;
  }
}

/** A refusal that the portal words itself, in the user's language. */
export class Refusal extends Error {}
