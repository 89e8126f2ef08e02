package pennon;

import java.io.ByteArrayOutputStream;
import java.nio.charset.StandardCharsets;
import java.util.HexFormat;

/** Finds the version of the program that uses the client. */
final class ServiceVersion {
  private ServiceVersion() {}

  /**
   * The option, or else {@code service.version} in the value of {@code OTEL_RESOURCE_ATTRIBUTES}.
   * Both can be null. Empty if it is unknown.
   */
  static String of(String option, String resourceAttributes) {
    if (option != null && !option.isBlank()) {
      return option.strip();
    }
    if (resourceAttributes == null) {
      return "";
    }
    // As in OpenTelemetry's SDKs, the last entry with a key wins.
    String version = "";
    for (String attribute : resourceAttributes.split(",")) {
      String[] keyAndValue = attribute.split("=", 2);
      if (keyAndValue.length == 2 && keyAndValue[0].strip().equals("service.version")) {
        version = percentDecode(keyAndValue[1].strip());
      }
    }
    return version.strip();
  }

  /** URLDecoder would turn the plus of {@code 2.4.0+7} into a space, and throw for a lone %. */
  private static String percentDecode(String text) {
    byte[] bytes = text.getBytes(StandardCharsets.UTF_8);
    ByteArrayOutputStream decoded = new ByteArrayOutputStream();
    for (int at = 0; at < bytes.length; at++) {
      boolean isEscape =
          bytes[at] == '%'
              && at + 2 < bytes.length
              && HexFormat.isHexDigit(bytes[at + 1])
              && HexFormat.isHexDigit(bytes[at + 2]);
      if (isEscape) {
        decoded.write(
            16 * HexFormat.fromHexDigit(bytes[at + 1]) + HexFormat.fromHexDigit(bytes[at + 2]));
        at += 2;
      } else {
        decoded.write(bytes[at]);
      }
    }
    return decoded.toString(StandardCharsets.UTF_8);
  }
}
