package pennon.internal.json;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonFactoryBuilder;
import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.core.StreamReadConstraints;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * Reads and writes JSON as unmodifiable maps and lists, strings, booleans, null, and numbers: Long,
 * BigInteger beyond that, and Double.
 */
public final class Json {
  // Callers bound the whole input. The default limit on nesting stays.
  private static final JsonFactory FACTORY =
      new JsonFactoryBuilder()
          .disable(JsonFactory.Feature.INTERN_FIELD_NAMES)
          .disable(JsonFactory.Feature.FAIL_ON_SYMBOL_HASH_OVERFLOW)
          .streamReadConstraints(
              StreamReadConstraints.builder()
                  .maxStringLength(Integer.MAX_VALUE)
                  .maxNameLength(Integer.MAX_VALUE)
                  .build())
          .build();

  /** Converts a list's item. Its source is its UTF-8, or null if the input has another encoding. */
  public interface Converter {
    Object convert(Object item, byte[] source);
  }

  private Json() {}

  public static Object read(String text) {
    return read(text.getBytes(StandardCharsets.UTF_8));
  }

  public static Object read(byte[] bytes) {
    return read(bytes, Map.of());
  }

  /**
   * Converts each item of the named top-level lists as soon as it is parsed, so that a large
   * snapshot is never in memory as a tree.
   */
  public static Object read(byte[] bytes, Map<String, Converter> converters) {
    try (JsonParser parser = FACTORY.createParser(bytes)) {
      Object value =
          parser.nextToken() == JsonToken.START_OBJECT
              ? object(parser, bytes, converters)
              : value(parser);
      if (parser.nextToken() != null) {
        throw new InvalidDataException("invalid JSON: unexpected text after the value");
      }
      return value;
    } catch (JsonProcessingException e) {
      throw new InvalidDataException("invalid JSON: " + e.getOriginalMessage());
    } catch (IOException e) {
      throw new InvalidDataException("invalid JSON: " + e.getMessage());
    }
  }

  private static Object value(JsonParser parser) throws IOException {
    JsonToken token = parser.currentToken();
    if (token == null) {
      throw new InvalidDataException("invalid JSON: unexpected end of input");
    }
    return switch (token) {
      case START_OBJECT -> object(parser, null, Map.of());
      case START_ARRAY -> list(parser);
      case VALUE_STRING -> parser.getText();
      case VALUE_NUMBER_INT ->
          parser.getNumberType() == JsonParser.NumberType.BIG_INTEGER
              ? parser.getBigIntegerValue()
              : (Object) parser.getLongValue();
      case VALUE_NUMBER_FLOAT -> finite(parser.getDoubleValue());
      case VALUE_TRUE -> true;
      case VALUE_FALSE -> false;
      case VALUE_NULL -> null;
      default -> throw new InvalidDataException("invalid JSON: unexpected " + token);
    };
  }

  private static double finite(double number) {
    if (!Double.isFinite(number)) {
      throw new InvalidDataException("invalid JSON: number out of range");
    }
    return number;
  }

  private static Map<String, Object> object(
      JsonParser parser, byte[] input, Map<String, Converter> converters) throws IOException {
    Map<String, Object> fields = new LinkedHashMap<>();
    while (parser.nextToken() == JsonToken.FIELD_NAME) {
      String name = parser.currentName();
      boolean isConverted =
          parser.nextToken() == JsonToken.START_ARRAY && converters.containsKey(name);
      fields.put(
          name, isConverted ? converted(parser, input, converters.get(name)) : value(parser));
    }
    return Collections.unmodifiableMap(fields);
  }

  private static List<Object> converted(JsonParser parser, byte[] input, Converter converter)
      throws IOException {
    List<Object> items = new ArrayList<>();
    while (parser.nextToken() != JsonToken.END_ARRAY) {
      int start = (int) parser.currentTokenLocation().getByteOffset();
      Object item = value(parser);
      int end = (int) parser.currentLocation().getByteOffset();
      items.add(converter.convert(item, start < 0 ? null : Arrays.copyOfRange(input, start, end)));
    }
    return Collections.unmodifiableList(items);
  }

  private static List<Object> list(JsonParser parser) throws IOException {
    List<Object> items = new ArrayList<>();
    while (parser.nextToken() != JsonToken.END_ARRAY) {
      items.add(value(parser));
    }
    return Collections.unmodifiableList(items);
  }

  /** Writes UTF-8. A {@code byte[]} in the value is JSON that is already encoded. */
  public static byte[] write(Object value) {
    ByteArrayOutputStream bytes = new ByteArrayOutputStream();
    try (JsonGenerator out = FACTORY.createGenerator(bytes)) {
      write(value, out);
    } catch (IOException e) {
      throw new IllegalArgumentException("cannot write JSON: " + e.getMessage(), e);
    }
    return bytes.toByteArray();
  }

  private static void write(Object value, JsonGenerator out) throws IOException {
    if (value instanceof String text) {
      out.writeString(text);
    } else if (value instanceof Map<?, ?> fields) {
      out.writeStartObject();
      for (Map.Entry<?, ?> field : fields.entrySet()) {
        out.writeFieldName(String.valueOf(field.getKey()));
        write(field.getValue(), out);
      }
      out.writeEndObject();
    } else if (value instanceof Collection<?> items) {
      out.writeStartArray();
      for (Object item : items) {
        write(item, out);
      }
      out.writeEndArray();
    } else if (value instanceof Number number && Double.isFinite(number.doubleValue())) {
      out.writeNumber(number.toString());
    } else if (value instanceof Boolean bool) {
      out.writeBoolean(bool);
    } else if (value instanceof byte[] encoded) {
      out.writeRawValue(new String(encoded, StandardCharsets.UTF_8));
    } else if (value == null) {
      out.writeNull();
    } else {
      throw new IllegalArgumentException(
          "not a JSON value: " + value + " (" + value.getClass().getName() + ")");
    }
  }
}
