package pennon.internal.operators;

import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import pennon.internal.json.Fields;
import pennon.internal.json.InvalidDataException;

/** Compares one value of an attribute with the values of a clause. */
public abstract class Operator {
  public Match compare(String text) {
    return Match.INCOMPARABLE;
  }

  public Match compare(double number) {
    return Match.INCOMPARABLE;
  }

  public Match compare(boolean value) {
    return Match.INCOMPARABLE;
  }

  /** With {@code lenient}, text can also stand for a number or a boolean. */
  public Match compareLeniently(String text) {
    if (compare(text) == Match.YES) {
      return Match.YES;
    }
    double number = Numbers.parse(text);
    if (!Double.isNaN(number)) {
      return compare(number);
    }
    return text.equals("true") || text.equals("false") ? compare(text.equals("true")) : Match.NO;
  }

  /** Reads the operator and the values of a clause. */
  public static Operator of(Fields clause) {
    String op = clause.text("op");
    boolean inclusive = clause.option("inclusive");
    return switch (op) {
      case "in" -> in(clause.list("values"));
      case "contains" -> new Affixes(Affixes.Position.ANYWHERE, clause.texts("values"));
      case "starts_with" -> new Affixes(Affixes.Position.START, clause.texts("values"));
      case "ends_with" -> new Affixes(Affixes.Position.END, clause.texts("values"));
      case "matches" -> new Patterns(clause);
      case "lt", "lte", "gt", "gte" -> new NumberBound(Comparison.named(op), clause);
      case "semver_eq", "semver_lt", "semver_lte", "semver_gt", "semver_gte" ->
          new VersionBound(Comparison.named(op.substring("semver_".length())), clause);
      case "before" -> new TimeBound(inclusive ? Comparison.LTE : Comparison.LT, clause);
      case "after" -> new TimeBound(inclusive ? Comparison.GTE : Comparison.GT, clause);
      case "in_cidr" -> new Networks(clause.texts("values"));
      default -> throw new InvalidDataException("unknown operator \"" + op + "\"");
    };
  }

  public static Operator in(List<?> values) {
    return new In(values);
  }

  private static <T> T valid(T value) {
    if (value == null) {
      throw new InvalidDataException("invalid value in a clause");
    }
    return value;
  }

  private enum Comparison {
    LT,
    LTE,
    GT,
    GTE,
    EQ;

    static Comparison named(String name) {
      return valueOf(name.toUpperCase(Locale.ROOT));
    }

    boolean admits(int order) {
      return order == 0
          ? this != LT && this != GT
          : order < 0 ? isUpperBound() : this == GT || this == GTE;
    }

    boolean isUpperBound() {
      return this == LT || this == LTE;
    }

    /** Less than any of the bounds is less than the greatest. Null for an empty list. */
    <T extends Comparable<T>> T decisive(List<T> bounds) {
      return bounds.isEmpty()
          ? null
          : isUpperBound() ? Collections.max(bounds) : Collections.min(bounds);
    }
  }

  private static final class In extends Operator {
    private final Set<Object> values;
    private final boolean hasText;
    private final boolean hasNumber;
    private final boolean hasBoolean;

    In(List<?> given) {
      Set<Object> all = new HashSet<>();
      for (Object value : given) {
        // Adding zero turns -0.0 into 0.0.
        all.add(
            value instanceof Number number
                ? (Object) (number.doubleValue() + 0.0)
                : valid(value instanceof String || value instanceof Boolean ? value : null));
      }
      values = Sets.compact(all);
      hasText = given.stream().anyMatch(String.class::isInstance);
      hasNumber = given.stream().anyMatch(Number.class::isInstance);
      hasBoolean = all.contains(true) || all.contains(false);
    }

    @Override
    public Match compare(String text) {
      return hasText ? Match.of(values.contains(text)) : Match.INCOMPARABLE;
    }

    @Override
    public Match compare(double number) {
      return hasNumber ? Match.of(values.contains(number + 0.0)) : Match.INCOMPARABLE;
    }

    @Override
    public Match compare(boolean value) {
      return hasBoolean ? Match.of(values.contains(value)) : Match.INCOMPARABLE;
    }
  }

  private static final class NumberBound extends Operator {
    private final Comparison comparison;
    private final Double bound;

    NumberBound(Comparison comparison, Fields clause) {
      List<Double> bounds = new ArrayList<>();
      for (Number number : clause.list("values", Number.class)) {
        bounds.add(number.doubleValue() + 0.0);
      }
      this.comparison = comparison;
      bound = comparison.decisive(bounds);
    }

    @Override
    public Match compare(double number) {
      return Match.of(bound != null && comparison.admits(Double.compare(number + 0.0, bound)));
    }
  }

  private static final class VersionBound extends Operator {
    private final Comparison comparison;
    private final boolean lenient;
    private final Version[] sorted;

    VersionBound(Comparison comparison, Fields clause) {
      this.comparison = comparison;
      lenient = clause.option("lenient");
      List<String> values = clause.texts("values");
      sorted = new Version[values.size()];
      for (int n = 0; n < sorted.length; n++) {
        sorted[n] = valid(Version.parse(values.get(n), lenient));
      }
      Arrays.sort(sorted);
    }

    @Override
    public Match compare(String text) {
      Version version = Version.parse(text, lenient);
      return version == null ? Match.INCOMPARABLE : Match.of(admits(version));
    }

    private boolean admits(Version version) {
      if (sorted.length == 0) {
        return false;
      }
      if (comparison == Comparison.EQ) {
        return Arrays.binarySearch(sorted, version) >= 0;
      }
      return comparison.admits(
          version.compareTo(sorted[comparison.isUpperBound() ? sorted.length - 1 : 0]));
    }
  }

  private static final class TimeBound extends Operator {
    private final Comparison comparison;
    private final Instant bound;

    TimeBound(Comparison comparison, Fields clause) {
      List<Instant> bounds = new ArrayList<>();
      for (Object value : clause.list("values")) {
        bounds.add(
            valid(
                value instanceof Number millis
                    ? Times.ofMillis(millis.doubleValue())
                    : Times.parse(String.valueOf(value))));
      }
      this.comparison = comparison;
      bound = comparison.decisive(bounds);
    }

    @Override
    public Match compare(String text) {
      return compare(Times.parse(text));
    }

    @Override
    public Match compare(double millis) {
      return compare(Times.ofMillis(millis));
    }

    @Override
    public Match compareLeniently(String text) {
      return compare(Times.parseLenient(text));
    }

    private Match compare(Instant time) {
      return time == null
          ? Match.INCOMPARABLE
          : Match.of(bound != null && comparison.admits(time.compareTo(bound)));
    }
  }
}
