package pennon;

import java.util.function.Function;
import java.util.function.Predicate;
import pennon.internal.usage.Counts;

/** Tests whether a flag's value fits the application's type by converting it. For one read. */
final class Conversion<T> implements Predicate<Object> {
  private final String flag;
  private final Function<Object, ? extends T> convert;
  private final Counts counts;
  private T result;

  Conversion(String flag, Function<Object, ? extends T> convert, Counts counts) {
    this.flag = flag;
    this.convert = convert;
    this.counts = counts;
  }

  @Override
  public boolean test(Object value) {
    try {
      result = convert.apply(value);
    } catch (Exception e) {
      // A function in Kotlin can throw a checked exception too.
      counts.logConversionFailure(flag, e);
    }
    return result != null;
  }

  /** Null unless the value fits. */
  T result() {
    return result;
  }
}
