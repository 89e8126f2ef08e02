/** Evaluates Pennon's feature flags locally. Start with {@link pennon.Client}. */
module pennon {
  requires java.net.http;

  exports pennon;
}
