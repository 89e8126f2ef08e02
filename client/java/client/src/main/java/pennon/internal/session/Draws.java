package pennon.internal.session;

import java.util.function.DoubleSupplier;

/** The session's random numbers. Traces fix their order, so every draw counts. */
record Draws(DoubleSupplier source) {
  /** From 0 to 1. */
  double next() {
    return source.getAsDouble();
  }

  double atLeast(double low) {
    return low + (1 - low) * next();
  }

  /** Draws only if there is a choice. */
  int index(int count) {
    return count <= 1 ? 0 : (int) (next() * count);
  }
}
