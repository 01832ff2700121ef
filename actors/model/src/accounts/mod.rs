//! The users, tokens and projects of the remote API.

mod change;
mod project;
mod quota;
mod second_factor;
mod user;

pub use change::{AccountChange, Accounts};
pub use project::{Project, ProjectChange, Role};
pub use quota::{Quota, QuotaClaim, QuotaKind, Resources};
pub use second_factor::{
    Authenticator, InvalidLoginCode, InvalidTotpCode, InvalidTotpSecret, LoginCode,
    N_RECOVERY_CODES, RECOVERY_CODE_CHARS, RecoveryCode, RecoveryCodeHash, SecondFactor,
    SecondFactorChange, TOTP_SECRET_BYTES, TimeStep, TotpCode, TotpSecret,
};
pub use user::{
    AccountLogin, InvalidUserName, PASSWORD_LENGTHS, PasswordHash, Right, TOKEN_DAYS_DEFAULT,
    TOKEN_DAYS_MAX, TOKEN_PREFIX, Token, TokenRequest, User, UserName,
};
