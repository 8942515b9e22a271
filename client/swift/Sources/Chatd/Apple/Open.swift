// The entry points on iOS and macOS.

#if canImport(Darwin)
import CFNetwork
import Foundation

extension Chat {
    /// Opens a user's chat with `DeviceStorage` and `SystemVerifier`, unless the options have a secret or a verifier.
    /// It follows network changes. On iOS, it is also suspended whenever the app is in the background.
    /// Each `server` has a separate directory. It is any name that the app keeps for a server that the user has chosen.
    @MainActor
    public static func open(user: String, options: ChatOptions, appGroup: String? = nil, server: String? = nil) async throws -> Chat {
        #if os(iOS)
        // Opening takes the file lock, which the observer releases if the app is in the background.
        let time = BackgroundTime {}
        defer { time.end() }
        #endif
        let options = try options.forDevice(appGroup: appGroup, mayCreateSecret: true)
        let directory = try DeviceStorage.directory(user: user, app: options.app, appGroup: appGroup, server: server)
        let chat = try await Chat.open(directory: directory.path, user: user, options: options)
        // The chat owns its observer, whose address serves as a unique key.
        let observer = SystemObserver(chat)
        objc_setAssociatedObject(chat, Unmanaged.passUnretained(observer).toOpaque(), observer, .OBJC_ASSOCIATION_RETAIN)
        return chat
    }
}

/// Reads the message of a notification, whose `userInfo` is the payload. The other arguments are those of `Chat.open`.
public func preview(
    user: String,
    options: ChatOptions,
    appGroup: String? = nil,
    server: String? = nil,
    payload: [AnyHashable: Any]
) async throws -> Entry? {
    let options = try options.forDevice(appGroup: appGroup, mayCreateSecret: false)
    let directory = try DeviceStorage.directory(user: user, app: options.app, appGroup: appGroup, server: server)
    let fields = (payload as? [String: Any] ?? [:]).compactMapValues { $0 as? String }
    return try await preview(directory: directory.path, user: user, options: options, payload: fields)
}

extension ChatOptions {
    func forDevice(appGroup: String?, mayCreateSecret: Bool) throws -> ChatOptions {
        var options = self
        options.deviceSecret = try deviceSecret ?? DeviceStorage.secret(appGroup: appGroup, mayCreate: mayCreateSecret)
        options.verifier = verifier ?? SystemVerifier()
        options.systemProxy = systemProxy ?? SystemProxy(address: address)
        return options
    }
}

/// The current network's HTTP proxy for a server, unless a script chooses it.
private final class SystemProxy: ProxySource {
    private let address: String

    init(address: String) {
        self.address = address
    }

    func proxy() -> String? {
        guard let url = URL(string: "https://" + (address.components(separatedBy: "://").last ?? address)),
            let settings = CFNetworkCopySystemProxySettings()?.takeRetainedValue(),
            let proxy = (CFNetworkCopyProxiesForURL(url as CFURL, settings).takeRetainedValue() as? [[String: Any]])?.first,
            let type = proxy[kCFProxyTypeKey as String] as? String,
            type == kCFProxyTypeHTTPS as String || type == kCFProxyTypeHTTP as String,
            let host = proxy[kCFProxyHostNameKey as String] as? String,
            let port = proxy[kCFProxyPortNumberKey as String] as? Int
        else { return nil }
        return host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)"
    }
}
#endif
