//! The users, tokens and projects of the remote API.

mod change;
mod project;
mod quota;
mod user;

pub use change::{AccountChange, Accounts};
pub use project::{Project, ProjectChange, Role};
pub use quota::{Quota, QuotaClaim, QuotaKind, Resources};
pub use user::{
    InvalidUserName, PASSWORD_LENGTHS, PasswordHash, Right, TOKEN_DAYS_DEFAULT, TOKEN_DAYS_MAX,
    TOKEN_PREFIX, Token, TokenRequest, User, UserName,
};
