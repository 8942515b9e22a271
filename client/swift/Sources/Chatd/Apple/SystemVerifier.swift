// Certificate checks on iOS and macOS.

#if canImport(Darwin)
import Foundation
import Security

/// Verifies a server's certificates with the system's trust store.
public final class SystemVerifier: ChainVerifier {
    public init() {}

    public func verify(chain: [Data], host: String) throws {
        let certificates = chain.compactMap { SecCertificateCreateWithData(nil, $0 as CFData) }
        let policy = SecPolicyCreateSSL(true, host as CFString)
        var trust: SecTrust?
        let status = SecTrustCreateWithCertificates(certificates as CFArray, policy, &trust)
        guard status == errSecSuccess, certificates.count == chain.count, let trust else {
            throw ChatError.Invalid(reason: "the certificates of \(host) are malformed")
        }
        // A download of missing issuers would block one of the client's two threads.
        SecTrustSetNetworkFetchAllowed(trust, false)
        var error: CFError?
        guard SecTrustEvaluateWithError(trust, &error) else {
            throw ChatError.Invalid(reason: error?.localizedDescription ?? "the certificate of \(host) is not trusted")
        }
    }
}
#endif
